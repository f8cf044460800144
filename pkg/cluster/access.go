package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"
)

// ErrNotGranted means that a request was refused or not sent, because RBAC doesn't grant its verb.
var ErrNotGranted = errors.New("an RBAC permission is missing")

const (
	// accessInterval is how often refused verbs are reviewed again. It is also how long a verb stays
	// refused after a 403 that couldn't be confirmed, because the review failed.
	accessInterval = time.Minute
	// accessTimeout limits one SelfSubjectAccessReview, including the wait for the rate limiter.
	accessTimeout = 5 * time.Second
	// grantValidity is how long a review that allows a verb stays valid. A 403 during that time is
	// assumed to come from an admission plugin, which refuses individual objects, and not from RBAC.
	grantValidity = 2 * time.Second
)

// Access records which verbs on one resource RBAC refuses to this service account. It confirms a 403 with
// a SelfSubjectAccessReview, because a quota, a webhook or an API server that is starting responds with
// 403 too. Every authenticated user may create such a review. Access is safe for concurrent use.
type Access struct {
	client    kubernetes.Interface
	resource  schema.GroupResource
	namespace string

	// reviewMu lets only one review run at a time.
	reviewMu sync.Mutex

	mu sync.Mutex
	// refused holds the latest refusal of each verb.
	refused map[string]refusal
	// grantedAt holds the time of the last review that allowed each verb.
	grantedAt map[string]time.Time
}

// refusal is the reason not to use a verb.
type refusal struct {
	cause error
	// denied means that a review has confirmed the refusal. It is valid until another review allows the verb.
	denied bool
	// until is when the refusal expires, if no review has confirmed it.
	until time.Time
}

// NewAccess returns an Access that knows of no refusals yet. An empty namespace stands for all
// namespaces, or for a cluster-scoped resource. The client is used only for reviews.
func NewAccess(client kubernetes.Interface, resource schema.GroupResource, namespace string) *Access {
	return &Access{
		client:    client,
		resource:  resource,
		namespace: namespace,
		refused:   map[string]refusal{},
		grantedAt: map[string]time.Time{},
	}
}

// Ask reviews whether the verbs are granted. A review that fails changes nothing.
func (a *Access) Ask(ctx context.Context, verbs ...string) {
	a.reviewMu.Lock()
	defer a.reviewMu.Unlock()
	for _, verb := range verbs {
		a.review(ctx, verb, nil)
	}
}

// AskAgain reviews each refused verb.
func (a *Access) AskAgain(ctx context.Context) {
	a.mu.Lock()
	verbs := slices.Sorted(maps.Keys(a.refused))
	a.mu.Unlock()
	a.Ask(ctx, verbs...)
}

// Observe records the result of a request that used the verb. After a 403, Observe sends a review to
// find out whether the verb is granted. It returns Refusal(verb).
func (a *Access) Observe(ctx context.Context, verb string, err error) error {
	if !apierrors.IsForbidden(err) {
		return a.Refusal(verb)
	}

	a.reviewMu.Lock()
	defer a.reviewMu.Unlock()
	if refused := a.Refusal(verb); refused != nil || a.wasJustGranted(verb) {
		return refused // The verb has already been reviewed for another request.
	}
	a.review(ctx, verb, err)
	return a.Refusal(verb)
}

// Do calls request, which must use the verb, unless that verb is refused. It returns either
// Refusal(verb) or the error of request.
func (a *Access) Do(ctx context.Context, verb string, request func() error) error {
	if refused := a.Refusal(verb); refused != nil {
		return refused
	}
	err := request()
	if refused := a.Observe(ctx, verb, err); apierrors.IsForbidden(err) && refused != nil {
		return refused
	}
	return err
}

// Refusal returns an error if the verb is refused. It wraps ErrNotGranted and names the missing rule.
func (a *Access) Refusal(verb string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	known, ok := a.refused[verb]
	if !ok || (!known.denied && !time.Now().Before(known.until)) {
		return nil // There is no refusal, or only an unconfirmed one that has expired.
	}
	return fmt.Errorf("%w, add the rule %s: %w", ErrNotGranted, a.rule(verb), known.cause)
}

// Denied reports whether a review has confirmed that the verb is not granted.
func (a *Access) Denied(verb string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.refused[verb].denied
}

func (a *Access) wasJustGranted(verb string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	at, ok := a.grantedAt[verb]
	return ok && time.Since(at) < grantValidity
}

// rule returns the missing rule of the ClusterRole or Role, as in a manifest.
func (a *Access) rule(verb string) string {
	rule := fmt.Sprintf(`{apiGroups: [%q], resources: [%s], verbs: [%s]}`, a.resource.Group, a.resource.Resource, verb)
	if a.namespace != "" {
		rule += " to a Role in namespace " + a.namespace
	}
	return rule
}

// review creates a SelfSubjectAccessReview for one verb, and records the answer. forbiddenErr is the
// 403 that has prompted the review, or nil. The caller must hold a.reviewMu.
func (a *Access) review(ctx context.Context, verb string, forbiddenErr error) {
	reviewCtx, cancel := context.WithTimeout(ctx, accessTimeout)
	defer cancel()
	answer, err := a.client.AuthorizationV1().SelfSubjectAccessReviews().Create(reviewCtx,
		&authorizationv1.SelfSubjectAccessReview{
			Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &authorizationv1.ResourceAttributes{
				Namespace: a.namespace,
				Group:     a.resource.Group,
				Resource:  a.resource.Resource,
				Verb:      verb,
			}},
		}, metav1.CreateOptions{})
	if err == nil && !answer.Status.Allowed && answer.Status.EvaluationError != "" {
		err = errors.New(answer.Status.EvaluationError) // An authorizer has failed, so the answer is inconclusive.
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case err == nil && answer.Status.Allowed:
		delete(a.refused, verb)
		a.grantedAt[verb] = time.Now()
	case err == nil:
		// RBAC denies the verb. A real 403, new or earlier, is preferred as the cause.
		cause := forbiddenErr
		if cause == nil {
			cause = fmt.Errorf("the service account cannot %s resource %q in API group %q",
				verb, a.resource.Resource, a.resource.Group)
		}
		if known, ok := a.refused[verb]; ok && forbiddenErr == nil {
			cause = known.cause
		}
		a.refused[verb] = refusal{cause: cause, denied: true}
	case forbiddenErr != nil && !a.refused[verb].denied:
		// The review has failed, so the 403 is unconfirmed, and counts only for a while.
		a.refused[verb] = refusal{cause: forbiddenErr, until: time.Now().Add(accessInterval)}
		fallthrough
	default:
		klog.FromContext(ctx).V(2).Info("Cannot review access", "verb", verb, "resource", a.resource.String(), "err", err)
	}
}
