package cluster

import (
	"context"
	"encoding/json"
	"slices"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/client-go/kubernetes/scheme"
)

// Stored is an object of a built-in resource with its key in etcd.
type Stored struct {
	// Key is the resource, the namespace if there is one, and the name: "persistentvolumes/a".
	Key string
	// Object needs its kind, and all that the API server would have filled in but the resource version.
	Object runtime.Object
}

// Store writes objects directly to etcd, which fills a large cluster in seconds. Nothing validates them.
func (c *Cluster) Store(ctx context.Context, objects []Stored) error {
	const mostOperations = 128 // etcd's limit for a transaction
	type put struct {
		Key   []byte `json:"key"`
		Value []byte `json:"value"`
	}
	encoder := protobuf.NewSerializer(scheme.Scheme, scheme.Scheme)
	for chunk := range slices.Chunk(objects, mostOperations) {
		var operations []map[string]put
		for _, stored := range chunk {
			value, err := runtime.Encode(encoder, stored.Object)
			if err != nil {
				return err
			}
			operations = append(operations, map[string]put{"requestPut": {[]byte("/registry/" + stored.Key), value}})
		}
		body, err := json.Marshal(map[string][]map[string]put{"success": operations})
		if err != nil {
			return err
		}
		if _, err := c.callEtcd(ctx, "txn", string(body)); err != nil {
			return err
		}
	}
	return nil
}
