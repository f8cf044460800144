package history

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

const (
	// watchSeconds is the timeout of the watch. The API server sends a bookmark about two seconds before
	// a watch times out, and that usually ends the question sooner.
	watchSeconds = 3
	// requestLimit ends a request that the API server doesn't end.
	requestLimit = 10 * time.Second
	// slowList is how long the API server waits for its own cache before it gives up on it for a list.
	// A watch reads that cache in any case, and would then lack the latest changes.
	slowList = 3 * time.Second
)

// ErrLost means that nobody can tell whether the PersistentVolume has existed, so a retry is useless.
var ErrLost = errors.New("the history is lost")

// errSearchFailed means that a request of the search in etcd has failed, although the history may exist.
var errSearchFailed = errors.New("the search in etcd's history has failed")

// noTrace is why etcd can't show the last moment of a claim, however often it is asked.
type noTrace string

func (n noTrace) Error() string { return string(n) }

// Question asks whether the PersistentVolume of a recorded operation has existed.
type Question struct {
	// PV is the name of the PersistentVolume.
	PV       string
	Claim    types.NamespacedName
	ClaimUID types.UID
	Since    provisioning.Versions
}

// Reader answers questions from the API server's history. It is safe for concurrent use.
type Reader struct {
	// Client should have no rate limit, because an answer can take twenty requests.
	Client kubernetes.Interface
	// Owns reports whether a PersistentVolume with the right name has a volume of this driver and node.
	Owns func(*corev1.PersistentVolume) bool
}

// Existed answers the question. After any error but ErrLost, it may be asked again.
func (r Reader) Existed(ctx context.Context, q Question) (bool, error) {
	began := time.Now()
	pv, present, err := r.pvAt(ctx, q, latest)
	switch since, sinceErr := parseVersion(q.Since.PVs); {
	case err != nil:
		return false, err
	case pv != nil:
		return r.Owns(pv), nil
	case sinceErr != nil:
		return false, sinceErr
	case since > present: // A watch would show nothing, as if nothing had happened.
		return false, fmt.Errorf("%w: the record is newer than the API server's data", ErrLost)
	case time.Since(began) >= slowList:
		return false, errors.New("the API server is slow, so its watches may lag")
	}

	existed, err := r.askWatch(ctx, q, present)
	if !apierr.Expired(err) && !apierrors.IsForbidden(err) {
		return existed, err
	}

	// An API server that has restarted has no history, but etcd keeps one for a few minutes.
	existed, etcdErr := r.askEtcd(ctx, q)
	switch {
	case etcdErr == nil:
		return existed, nil
	case errors.As(etcdErr, new(noTrace)), apierr.Refused(etcdErr):
		return false, fmt.Errorf("%w: %w; and %w", ErrLost, err, etcdErr)
	}
	return false, fmt.Errorf("%w: %w", errSearchFailed, etcdErr)
}

// askWatch reports whether the PersistentVolume has changed between the record and the version present.
func (r Reader) askWatch(ctx context.Context, q Question, present uint64) (bool, error) {
	errEndless := fmt.Errorf("%w: the watch of the PersistentVolume doesn't end", ErrLost)
	ctx, cancel := context.WithTimeoutCause(ctx, requestLimit, errEndless)
	defer cancel()

	options := byName(q.PV, latest)
	options.ResourceVersion = q.Since.PVs
	options.AllowWatchBookmarks = true
	options.TimeoutSeconds = new(int64(watchSeconds))
	began := time.Now()
	w, err := r.Client.CoreV1().PersistentVolumes().Watch(ctx, options)
	if err == nil {
		defer w.Stop()
		var existed, isComplete bool
		if existed, isComplete, err = r.follow(ctx, w, present); isComplete {
			return existed, nil
		}
	}

	switch {
	case ctx.Err() != nil:
		return false, context.Cause(ctx)
	case err != nil:
		return false, fmt.Errorf("watch PersistentVolume %s: %w", q.PV, err)
	case time.Since(began) < watchSeconds*time.Second: // The connection broke, or the API server is stopping.
		return false, fmt.Errorf("the watch of PersistentVolume %s has ended early", q.PV)
	}
	return false, nil
}

// follow reads the watch until an event answers the question, which sets isComplete, or until it ends.
func (r Reader) follow(ctx context.Context, w watch.Interface, present uint64) (existed, isComplete bool, _ error) {
	for {
		select {
		case <-ctx.Done():
			return false, false, context.Cause(ctx)
		case event, open := <-w.ResultChan():
			pv, isPV := event.Object.(*corev1.PersistentVolume)
			switch {
			case !open:
				return false, false, nil
			case !isPV:
				return false, false, apierrors.FromObject(event.Object)
			case event.Type != watch.Bookmark && r.Owns(pv):
				return true, true, nil
			}
			if version, err := parseVersion(pv.ResourceVersion); err == nil && version >= present {
				return false, true, nil
			}
		}
	}
}

// askEtcd judges by the last moment of the deleted claim. Without a PersistentVolume or a binding at
// that moment, no pod has used the volume through the claim.
func (r Reader) askEtcd(ctx context.Context, q Question) (bool, error) {
	claim, version, err := r.lastStateOfClaim(ctx, q)
	if err != nil {
		return false, err
	}
	pv, _, err := r.pvAt(ctx, q, version)
	switch {
	case err != nil:
		return false, err
	case pv != nil:
		return r.Owns(pv), nil
	}
	return claim.Spec.VolumeName == q.PV, nil
}

// lastStateOfClaim finds by bisection the last version of the API server at which the claim existed.
func (r Reader) lastStateOfClaim(ctx context.Context, q Question) (*corev1.PersistentVolumeClaim, uint64, error) {
	last, gone, err := r.claimAt(ctx, q, latest)
	since, sinceErr := parseVersion(q.Since.Claims)
	switch {
	case err != nil:
		return nil, 0, err
	case last != nil && last.Spec.VolumeName == q.PV:
		// A user can also write that name, so it proves nothing while the claim may still need a volume.
		return nil, 0, noTrace("the PVC still names the volume")
	case last != nil: // Only the cache lacked the claim, as that of a node does for other nodes' claims.
		return last, gone, nil
	case sinceErr != nil:
		return nil, 0, noTrace("the record has no version of the PVC")
	}

	// The claim existed at since, and doesn't at gone. A compacted version counts as too early, so the
	// search succeeds as long as etcd still has the deletion.
	early := since - 1
	for early+1 < gone {
		middle := early + (gone-early)/2
		switch claim, _, err := r.claimAt(ctx, q, middle); {
		case claim != nil, apierrors.IsResourceExpired(err):
			early, last = middle, claim
		case err != nil:
			return nil, 0, err
		default:
			gone = middle
		}
	}
	if last == nil {
		return nil, 0, noTrace("etcd no longer has the deletion of the PVC")
	}
	return last, early, nil
}

// latest stands for the present version, and makes a list consistent.
const latest = 0

// pvAt returns the PersistentVolume at a version, or nil if there was none, and the version of the list.
func (r Reader) pvAt(ctx context.Context, q Question, version uint64) (*corev1.PersistentVolume, uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	list, err := r.Client.CoreV1().PersistentVolumes().List(ctx, byName(q.PV, version))
	if err != nil {
		return nil, 0, fmt.Errorf("read PersistentVolume %s: %w", q.PV, err)
	}
	version, err = parseVersion(list.ResourceVersion)
	if len(list.Items) == 0 {
		return nil, version, err
	}
	return &list.Items[0], version, err
}

// claimAt is like pvAt, for the claim. Another claim with the same name doesn't count.
func (r Reader) claimAt(ctx context.Context, q Question, version uint64) (*corev1.PersistentVolumeClaim, uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	list, err := r.Client.CoreV1().PersistentVolumeClaims(q.Claim.Namespace).List(ctx, byName(q.Claim.Name, version))
	if err != nil {
		return nil, 0, fmt.Errorf("read PVC %s: %w", q.Claim, err)
	}
	version, err = parseVersion(list.ResourceVersion)
	if len(list.Items) == 0 || list.Items[0].UID != q.ClaimUID {
		return nil, version, err
	}
	return &list.Items[0], version, err
}

// byName selects one name, which etcd looks up as a single key.
func byName(name string, version uint64) metav1.ListOptions {
	options := metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector(metav1.ObjectNameField, name).String()}
	if version != latest {
		options.ResourceVersion = strconv.FormatUint(version, 10)
		options.ResourceVersionMatch = metav1.ResourceVersionMatchExact
	}
	return options
}

func parseVersion(text string) (uint64, error) {
	version, err := strconv.ParseUint(text, 10, 64)
	if err != nil || version == latest {
		return 0, fmt.Errorf("%w: the resource version %q can't be compared", ErrLost, text)
	}
	return version, nil
}
