package snapshotprotect

import (
	"bufio"
	"context"
	"encoding/json"

	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/protolist"
)

// acceptMetadata is the Accept header that asks the API server to list only the metadata of the
// VolumeSnapshots, preferably as protobuf.
const acceptMetadata = runtime.ContentTypeProtobuf + ";as=PartialObjectMetadataList;g=meta.k8s.io;v=v1," +
	runtime.ContentTypeJSON + ";as=PartialObjectMetadataList;g=meta.k8s.io;v=v1," + runtime.ContentTypeJSON

// eachSnapshot calls visit with the metadata of each snapshot, which may be slightly out of date.
//
// The list comes from the API server's watch cache, because decoding custom resources from etcd is
// expensive. A list with resourceVersion=0 has no pages, so the response is decoded as it arrives.
func eachSnapshot(ctx context.Context, snapshots snapclientset.Interface, visit func(*metav1.ObjectMeta)) error {
	client := snapshots.SnapshotV1().RESTClient()
	stream, err := client.Get().Resource("volumesnapshots").Param("resourceVersion", "0").
		SetHeader("Accept", acceptMetadata).Stream(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }()
	return readMetadata(bufio.NewReader(stream), visit)
}

// readMetadata decodes a list in JSON or protobuf. Only protobuf is decoded one item at a time.
func readMetadata(body *bufio.Reader, visit func(*metav1.ObjectMeta)) error {
	if !protolist.IsProtobuf(body) {
		var list metav1.PartialObjectMetadataList
		if err := json.NewDecoder(body).Decode(&list); err != nil {
			return err
		}
		for i := range list.Items {
			visit(&list.Items[i].ObjectMeta)
		}
		return nil
	}

	_, err := protolist.Read(body, metav1.SchemeGroupVersion.WithKind("PartialObjectMetadata"), func(data []byte) error {
		var item metav1.PartialObjectMetadata
		if err := item.Unmarshal(data); err != nil {
			return err
		}
		visit(&item.ObjectMeta)
		return nil
	})
	return err
}
