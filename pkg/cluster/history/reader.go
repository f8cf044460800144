package history

import (
	"cmp"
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
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/replay"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// ErrLost means that nobody can tell whether the PersistentVolume has existed, so a retry is useless.
var ErrLost = errors.New("the history is lost")

var (
	// errSearchFailed means that a request of the search in etcd has failed, although the history may exist.
	errSearchFailed = errors.New("the search in etcd's history has failed")
	// errNoTrace means that the claim is gone or doesn't name the volume, and that etcd can't tell more,
	// however often it is asked.
	errNoTrace = errors.New("etcd can't tell")
	// errStillNamed means that etcd can't tell either. A user can also write that name, so it proves
	// nothing while the claim may still need a volume.
	errStillNamed     = errors.New("the PVC still names the volume")
	errGoalNotReached = errors.New("the watch of the PersistentVolume has not reached the present")
)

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
	if err != nil {
		return false, err
	}
	if pv != nil && r.Owns(pv) {
		return true, nil
	}

	existed, err := r.askPast(ctx, q, present, time.Since(began))
	if pv != nil && errors.Is(err, ErrLost) {
		return false, nil // Another node or driver has served the claim, with a volume of the same name.
	}
	return existed, err
}

// askPast looks for the PersistentVolume between the record and the version present, which comes from
// a list that has taken listTime.
func (r Reader) askPast(ctx context.Context, q Question, present uint64, listTime time.Duration) (bool, error) {
	since, err := parseVersion(q.Since.PVs)
	switch {
	case q.Since.PVs == "":
		return false, fmt.Errorf("%w: the record has no resource versions", ErrLost)
	case err != nil:
		return false, err
	case since > present: // A watch would show nothing, as if nothing had happened.
		return false, fmt.Errorf("%w: the record is newer than the API server's data", ErrLost)
	}

	existed, end, watchErr := r.askWatch(ctx, q, present)
	switch {
	case existed, end == replay.Reached:
		return existed, nil
	case watchErr != nil && !apierr.Expired(watchErr) && !apierrors.IsForbidden(watchErr):
		return false, fmt.Errorf("watch PersistentVolume %s: %w", q.PV, watchErr)
	}

	// The API server's watch cache may lag, or may have lost its history in a restart, but etcd keeps one
	// for a few minutes.
	existed, err = r.askEtcd(ctx, q)
	switch {
	case err == nil:
		return existed, nil
	case errors.Is(err, errNoTrace) && end == replay.OnTime:
		return false, doubtAboutWatchCache(listTime)
	case errors.Is(err, errNoTrace), errors.Is(err, errStillNamed), apierr.Refused(err):
		return false, fmt.Errorf("%w: %w; and %w", ErrLost, cmp.Or(watchErr, errGoalNotReached), err)
	}
	return false, fmt.Errorf("%w: %w", errSearchFailed, err)
}

// doubtAboutWatchCache returns an error if a watch that has ended on time may lack the latest changes.
func doubtAboutWatchCache(listTime time.Duration) error {
	if listTime >= replay.SlowList {
		return errors.New("the API server is slow, so its watches may lag")
	}
	return nil
}

// askWatch reports whether a replay up to the version present shows the PersistentVolume. If it does,
// the other results don't matter.
func (r Reader) askWatch(ctx context.Context, q Question, present uint64) (existed bool, _ replay.End, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	end, err := replay.Changes(ctx, replay.Request{
		Watch:         r.Client.CoreV1().PersistentVolumes().Watch,
		FieldSelector: byName(q.PV, latest).FieldSelector,
		From:          q.Since.PVs,
		Goal:          strconv.FormatUint(present, 10),
		Timeout:       replay.BookmarkTimeout,
	}, func(object metav1.Object) {
		if pv, isPV := object.(*corev1.PersistentVolume); isPV && r.Owns(pv) {
			existed = true
			cancel()
		}
	})
	return existed, end, err
}

// askEtcd judges by the last moment of the deleted claim. Without a PersistentVolume or a binding at
// that moment, no pod has used the volume through the claim.
func (r Reader) askEtcd(ctx context.Context, q Question) (bool, error) {
	claim, present, err := r.claimAt(ctx, q, latest)
	switch {
	case err != nil:
		return false, err
	case namesVolume(claim, q):
		return false, errStillNamed
	case claim != nil: // It has never been bound to the volume, because that can't be undone.
		return false, nil
	}

	var pv *corev1.PersistentVolume
	claim, version, err := r.lastStateOfClaim(ctx, q, present)
	if err == nil {
		pv, _, err = r.pvAt(ctx, q, version)
	}
	switch {
	case apierr.Refused(err) && !namesVolume(claim, q):
		return false, fmt.Errorf("%w: %w", errNoTrace, err)
	case err != nil:
		return false, err
	case pv != nil:
		return r.Owns(pv), nil
	}
	return namesVolume(claim, q), nil
}

func namesVolume(claim *corev1.PersistentVolumeClaim, q Question) bool {
	return claim != nil && claim.Spec.VolumeName == q.PV
}

// lastStateOfClaim finds by bisection the last version of the API server at which the claim existed.
func (r Reader) lastStateOfClaim(
	ctx context.Context, q Question, gone uint64,
) (last *corev1.PersistentVolumeClaim, version uint64, _ error) {
	since, err := parseVersion(q.Since.Claims)
	if err != nil {
		return nil, 0, fmt.Errorf("%w: the record has no version of the PVC", errNoTrace)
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
		return nil, 0, fmt.Errorf("%w: it no longer has the deletion of the PVC", errNoTrace)
	}
	return last, early, nil
}

// latest stands for the present version, and makes a list consistent.
const latest = 0

// pvAt returns the PersistentVolume at a version, or nil if there was none, and the version of the list.
func (r Reader) pvAt(ctx context.Context, q Question, version uint64) (*corev1.PersistentVolume, uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, replay.ListLimit)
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
	ctx, cancel := context.WithTimeout(ctx, replay.ListLimit)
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
