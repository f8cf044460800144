package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/client-go/kubernetes/scheme"
)

// Stored is an object with its key in etcd.
type Stored struct {
	// Key is the resource, the namespace if there is one, and the name: "persistentvolumes/a".
	// That of a custom resource begins with its API group.
	Key string
	// Object needs its kind, and all that the API server would have filled in but the resource version.
	Object runtime.Object
}

// Store writes objects directly to etcd, which fills a large cluster in seconds. Nothing validates them.
func (c *Cluster) Store(ctx context.Context, objects []Stored) error {
	const mostOperations = 128 // etcd's limit for a transaction
	// etcd's JSON gateway would take several times as long.
	etcd, err := grpc.NewClient(fmt.Sprintf("127.0.0.1:%d", c.ports.etcd), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer etcd.Close()

	for chunk := range slices.Chunk(objects, mostOperations) {
		var puts []byte
		for _, stored := range chunk {
			value, err := encodeForEtcd(stored.Object)
			if err != nil {
				return err
			}
			puts = appendPut(puts, "/registry/"+stored.Key, value)
		}
		var transaction emptypb.Empty
		transaction.ProtoReflect().SetUnknown(puts)
		if err := etcd.Invoke(ctx, "/etcdserverpb.KV/Txn", &transaction, &emptypb.Empty{}); err != nil {
			return fmt.Errorf("write to etcd: %w", err)
		}
	}
	return nil
}

// appendPut adds a write to an encoded TxnRequest. That spares the module a dependency on etcd's API.
func appendPut(transaction []byte, key string, value []byte) []byte {
	const fieldSuccess, fieldPut, fieldKey, fieldValue = 2, 2, 1, 2
	appendField := func(message []byte, number protowire.Number, content []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(message, number, protowire.BytesType), content)
	}
	put := appendField(appendField(nil, fieldKey, []byte(key)), fieldValue, value)
	return appendField(transaction, fieldSuccess, appendField(nil, fieldPut, put))
}

// encodeForEtcd uses protobuf for built-in resources and JSON for custom ones, as the API server does.
func encodeForEtcd(object runtime.Object) ([]byte, error) {
	if scheme.Scheme.Recognizes(object.GetObjectKind().GroupVersionKind()) {
		return runtime.Encode(protobuf.NewSerializer(scheme.Scheme, scheme.Scheme), object)
	}
	return json.Marshal(object)
}
