package cluster

import (
	"context"
	"net/http"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/gentype"
	"k8s.io/client-go/rest"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"
)

// GrantsClient reads the ReferenceGrants of all namespaces.
type GrantsClient interface {
	List(ctx context.Context, options metav1.ListOptions) (*gatewayv1beta1.ReferenceGrantList, error)
	Watch(ctx context.Context, options metav1.ListOptions) (watch.Interface, error)
}

// newGrantsClient replaces Gateway API's generated client, which compiles only with the release of
// client-go that it was generated for.
func newGrantsClient(config *rest.Config, httpClient *http.Client) (GrantsClient, error) {
	version := schema.GroupVersion(gatewayv1beta1.GroupVersion)
	scheme := runtime.NewScheme()
	scheme.AddKnownTypes(version, &gatewayv1beta1.ReferenceGrant{}, &gatewayv1beta1.ReferenceGrantList{})
	metav1.AddToGroupVersion(scheme, version)

	config = rest.CopyConfig(config)
	config.APIPath = "/apis"
	config.GroupVersion = &version
	config.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
	client, err := rest.RESTClientForConfigAndClient(config, httpClient)
	if err != nil {
		return nil, err
	}

	return gentype.NewClientWithList("referencegrants", client, runtime.NewParameterCodec(scheme), metav1.NamespaceAll,
		func() *gatewayv1beta1.ReferenceGrant { return &gatewayv1beta1.ReferenceGrant{} },
		func() *gatewayv1beta1.ReferenceGrantList { return &gatewayv1beta1.ReferenceGrantList{} },
	), nil
}
