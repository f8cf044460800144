package cluster

import (
	"bytes"
	"errors"
	"net/http"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	storageclient "k8s.io/client-go/kubernetes/typed/storage/v1"
	"k8s.io/client-go/rest"
)

// client is a clientset whose most used API groups decode with codecs.
type client struct {
	kubernetes.Interface
	core         coreclient.CoreV1Interface
	storage      storageclient.StorageV1Interface
	coordination coordinationclient.CoordinationV1Interface
}

func (c *client) CoreV1() coreclient.CoreV1Interface                         { return c.core }
func (c *client) StorageV1() storageclient.StorageV1Interface                { return c.storage }
func (c *client) CoordinationV1() coordinationclient.CoordinationV1Interface { return c.coordination }

func newClient(config *rest.Config, transport *http.Client, serializer codecs) (kubernetes.Interface, error) {
	var err error
	c := &client{}
	if c.Interface, err = kubernetes.NewForConfigAndClient(config, transport); err != nil {
		return nil, err
	}
	group := func(path string, version schema.GroupVersion) rest.Interface {
		config := *config
		config.APIPath, config.GroupVersion = path, &version
		config.NegotiatedSerializer = serializer
		made, groupErr := rest.RESTClientForConfigAndClient(&config, transport)
		err = errors.Join(err, groupErr)
		return made
	}
	c.core = coreclient.New(group("/api", corev1.SchemeGroupVersion))
	c.storage = storageclient.New(group("/apis", storagev1.SchemeGroupVersion))
	c.coordination = coordinationclient.New(group("/apis", coordinationv1.SchemeGroupVersion))
	return c, err
}

// codecs decode protobuf objects without managedFields. These are half of most objects, and only selection needs some.
type codecs struct {
	runtime.NegotiatedSerializer
	mediaTypes []runtime.SerializerInfo // read for each request
}

// newCodecs returns the codecs of client-go with protobufSerializer and watchEventSerializer for protobuf. They call observe with the UID
// of the object of each watch event.
func newCodecs(observe func(uid string)) codecs {
	base := scheme.Codecs.WithoutConversion()
	c := codecs{base, slices.Clone(base.SupportedMediaTypes())}
	for i := range c.mediaTypes {
		if c.mediaTypes[i].MediaType == runtime.ContentTypeProtobuf {
			c.mediaTypes[i].Serializer = protobufSerializer{c.mediaTypes[i].Serializer}
			stream := *c.mediaTypes[i].StreamSerializer
			stream.Serializer = watchEventSerializer{stream.Serializer, observe}
			c.mediaTypes[i].StreamSerializer = &stream
		}
	}
	return c
}

// SupportedMediaTypes implements runtime.NegotiatedSerializer. The caller must not change the result.
func (c codecs) SupportedMediaTypes() []runtime.SerializerInfo { return c.mediaTypes }

type protobufSerializer struct{ runtime.Serializer }

// Field numbers of the protobuf messages of the Kubernetes API.
const (
	unknownTypeMeta       = 1  // runtime.Unknown, the envelope of every object
	unknownRaw            = 2  // runtime.Unknown: the object
	typeMetaAPIVersion    = 1  // TypeMeta
	typeMetaKind          = 2  // TypeMeta
	objectMetadata        = 1  // of every kind: ObjectMeta, or ListMeta
	metadataUID           = 5  // ObjectMeta
	metadataManagedFields = 17 // ObjectMeta
	metadataReserved      = 16 // ObjectMeta: not in use any more, so that decoders skip it
	watchEventType        = 1  // WatchEvent
	watchEventObject      = 2  // WatchEvent: a RawExtension
	rawExtensionRaw       = 1  // RawExtension
	protobufEnvelope      = "k8s\x00"
)

// Decode decodes a response or the object of a watch event, and changes data. Unlike the decoder of client-go it does not copy the object
// first. It passes data that it cannot decode to that decoder.
func (s protobufSerializer) Decode(data []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	message, _ := bytes.CutPrefix(data, []byte(protobufEnvelope))
	kind, raw := field(message, unknownTypeMeta), field(message, unknownRaw)
	gvk := schema.FromAPIVersionAndKind(string(field(kind, typeMetaAPIVersion)), string(field(kind, typeMetaKind)))
	object, err := runtime.UseOrCreateObject(scheme.Scheme, scheme.Scheme, gvk, into)
	if decoder, ok := object.(protobufObject); ok && err == nil && raw != nil {
		hideManagedFields(raw)
		decoder.Reset()
		if decoder.Unmarshal(raw) == nil {
			object.GetObjectKind().SetGroupVersionKind(gvk)
			return object, &gvk, nil
		}
	}
	return s.Serializer.Decode(data, defaults, into)
}

type watchEventSerializer struct {
	runtime.Serializer
	observe func(uid string)
}

// Decode decodes the envelope of a watch event. The encoded object in the result shares memory with data: client-go decodes it before it
// reads the next event.
func (s watchEventSerializer) Decode(data []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	event, ok := into.(*metav1.WatchEvent)
	raw := field(field(data, watchEventObject), rawExtensionRaw)
	if !ok || raw == nil {
		return s.Serializer.Decode(data, defaults, into)
	}
	object := field(bytes.TrimPrefix(raw, []byte(protobufEnvelope)), unknownRaw)
	s.observe(string(field(field(object, objectMetadata), metadataUID)))
	*event = metav1.WatchEvent{Type: string(field(data, watchEventType)), Object: runtime.RawExtension{Raw: raw}}
	return event, defaults, nil
}

// protobufObject is implemented by all API types.
type protobufObject interface {
	Reset()
	Unmarshal(data []byte) error
}

// hideManagedFields changes the field number of the object's managedFields entries to metadataReserved, except for those that
// selection needs. It does not change lists.
func hideManagedFields(object []byte) {
	metadata := field(object, objectMetadata)
	for len(metadata) > 0 {
		number, kind, length := protowire.ConsumeField(metadata)
		if length < 0 {
			return // Unmarshal returns the error
		}
		if number == metadataManagedFields && !bytes.Contains(metadata[:length], selectedNodeField) {
			protowire.AppendTag(metadata[:0], metadataReserved, kind) // as long as the tag that it replaces
		}
		metadata = metadata[length:]
	}
}

// field returns the first message or string field with that number, nil if there is none.
func field(message []byte, number protowire.Number) []byte {
	for len(message) > 0 {
		n, kind, tag := protowire.ConsumeTag(message)
		if tag < 0 {
			return nil
		}
		length := protowire.ConsumeFieldValue(n, kind, message[tag:])
		if length < 0 {
			return nil
		}
		if n == number && kind == protowire.BytesType {
			value, _ := protowire.ConsumeBytes(message[tag:])
			return value
		}
		message = message[tag+length:]
	}
	return nil
}
