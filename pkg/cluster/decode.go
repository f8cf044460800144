package cluster

import (
	"errors"
	"net/http"
	"slices"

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

// observingClient is a clientset that reports the watch events of its most used API groups to
// package readbatch, which saves CPU time by batching reads during a burst of events.
type observingClient struct {
	kubernetes.Interface
	core         coreclient.CoreV1Interface
	storage      storageclient.StorageV1Interface
	coordination coordinationclient.CoordinationV1Interface
}

func (c *observingClient) CoreV1() coreclient.CoreV1Interface          { return c.core }
func (c *observingClient) StorageV1() storageclient.StorageV1Interface { return c.storage }
func (c *observingClient) CoordinationV1() coordinationclient.CoordinationV1Interface {
	return c.coordination
}

func newClient(config *rest.Config, transport *http.Client, serializer codecs) (kubernetes.Interface, error) {
	var err error
	c := &observingClient{}
	if c.Interface, err = kubernetes.NewForConfigAndClient(config, transport); err != nil {
		return nil, err
	}

	// Each of these groups gets a REST client with our codecs. Errors are collected in err.
	newGroupClient := func(path string, version schema.GroupVersion) rest.Interface {
		config := *config
		config.APIPath = path
		config.GroupVersion = &version
		config.NegotiatedSerializer = serializer
		groupClient, groupErr := rest.RESTClientForConfigAndClient(&config, transport)
		err = errors.Join(err, groupErr)
		return groupClient
	}
	c.core = coreclient.New(newGroupClient("/api", corev1.SchemeGroupVersion))
	c.storage = storageclient.New(newGroupClient("/apis", storagev1.SchemeGroupVersion))
	c.coordination = coordinationclient.New(newGroupClient("/apis", coordinationv1.SchemeGroupVersion))
	return c, err
}

// codecs wraps the codecs of client-go, and reports each watch event that arrives in protobuf.
type codecs struct {
	runtime.NegotiatedSerializer
	// mediaTypes is built in advance, because it is read for each request.
	mediaTypes []runtime.SerializerInfo
}

// newCodecs returns codecs that call observe with the object's UID for each protobuf watch event.
func newCodecs(observe func(uid string)) codecs {
	base := scheme.Codecs.WithoutConversion()
	mediaTypes := slices.Clone(base.SupportedMediaTypes())
	for i, info := range mediaTypes {
		if info.MediaType == runtime.ContentTypeProtobuf {
			mediaTypes[i].Serializer = observingSerializer{info.Serializer, observe}
		}
	}
	return codecs{base, mediaTypes}
}

// SupportedMediaTypes implements runtime.NegotiatedSerializer. The caller must not change the result.
func (c codecs) SupportedMediaTypes() []runtime.SerializerInfo { return c.mediaTypes }

type observingSerializer struct {
	runtime.Serializer
	observe func(uid string)
}

// Decode implements runtime.Decoder. Typed clients set into only for an ordinary response, so a nil
// into means that data is the object of a watch event.
func (s observingSerializer) Decode(
	data []byte, defaults *schema.GroupVersionKind, into runtime.Object,
) (runtime.Object, *schema.GroupVersionKind, error) {
	decoded, kind, err := s.Serializer.Decode(data, defaults, into)
	if object, ok := decoded.(metav1.Object); ok && into == nil {
		s.observe(string(object.GetUID()))
	}
	return decoded, kind, err
}
