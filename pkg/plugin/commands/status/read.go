package status

import (
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// clusterState holds the objects that status reads before it builds the report. If a list has failed,
// its error is in the field with the suffix Err, and its objects may be incomplete.
type clusterState struct {
	// Inventory has the sidecars, Leases and StorageClasses, and the errors of pods and workloads.
	*locate.Inventory
	serverVersion string

	claims    map[types.NamespacedName]*corev1.PersistentVolumeClaim
	claimsErr error
	pvs       map[string]*corev1.PersistentVolume
	pvsErr    error
	// attachments is keyed by the name of the PersistentVolume.
	attachments    map[string][]*storagev1.VolumeAttachment
	attachmentsErr error
	pods           waits.Pods
	workloads      waits.Workloads
	// records has the operations of all drivers.
	records    []operations.Record
	recordsErr error
	// events has the events about provisioning and deletion, by the UID of their object.
	events    map[types.UID][]*corev1.Event
	eventsErr error

	// The next three fields decide which Normal events are worth listing; see deferralReasons.

	// hasUnboundClaim is true if some PVC names no volume.
	hasUnboundClaim bool
	// hasCopyWithoutNode is true if some unbound PVC has a data source, but no selected node.
	hasCopyWithoutNode bool
	// hasPendingDeletion is true if some PersistentVolume waits for deletion.
	hasPendingDeletion bool

	// rebindCandidates has, for each waiting PVC whose class rebinds, the PersistentVolumes whose
	// claimRef has the PVC's namespace and name.
	rebindCandidates map[types.NamespacedName][]*corev1.PersistentVolume
	// namespaces has only the namespaces whose creation time matters for rebinding.
	namespaces map[string]namespaceCreation

	// onDemand lists the objects that only some problems need. Using it can send API requests.
	onDemand *follow.Reader
}

func newClusterState() *clusterState {
	return &clusterState{
		claims:      waits.Claims{},
		pvs:         map[string]*corev1.PersistentVolume{},
		attachments: map[string][]*storagev1.VolumeAttachment{},
		pods:        waits.Pods{},
		workloads:   waits.Workloads{},
		events:      waits.Events{},
		onDemand:    &follow.Reader{},
	}
}

// read lists the objects that every report needs. If the user isn't allowed to list a resource in
// all namespaces, read lists it in fallbackNamespace.
//
// The error of a list is stored in the cluster state. read itself fails only if the API server doesn't
// answer, or if ctx ends.
func read(
	ctx context.Context, clients *cluster.Clients, caller *options.Options, fallbackNamespace string,
	inSidecarContainer bool,
) (*clusterState, error) {
	client := clients.Caches
	s := newClusterState()
	server, err := discovery.ToServerVersionInterfaceWithContext(client.Discovery()).ServerVersionWithContext(ctx)
	if err != nil {
		return nil, fmt.Errorf("query the API server: %w", err)
	}
	s.serverVersion = server.GitVersion

	survey := locate.Survey{
		Client:     client,
		Clock:      clients.Clock,
		Caller:     caller,
		Fallback:   fallbackNamespace,
		OnPod:      s.pods.Add,
		OnWorkload: s.workloads.Add,
	}
	wholeCluster := follow.New(ctx, client, metav1.NamespaceAll)
	wholeCluster.SavesRoundTrips = !inSidecarContainer

	// These lists run in parallel. Each one writes to its own fields of the cluster state.
	s.Inventory = survey.Read(ctx,
		func() { s.readVolumes(ctx, client, fallbackNamespace) },
		func() { s.attachments, s.attachmentsErr = wholeCluster.Attachments() },
		func() { s.eventsErr = s.readEvents(ctx, client, "type="+corev1.EventTypeWarning, fallbackNamespace) },
	)

	// Each list of events makes the API server read all events, so a reason is listed only if some
	// PVC may have an event with that reason.
	for _, reason := range s.deferralReasons() {
		err := s.readEvents(ctx, client, "reason="+reason, fallbackNamespace)
		if s.eventsErr == nil {
			s.eventsErr = err
		}
	}
	s.readRebindCandidates(ctx, client)

	s.records = s.Records()
	s.recordsErr = s.LeasesErr
	return s, context.Cause(ctx)
}

// readVolumes lists the PVCs, and then the PersistentVolumes. In any other order, a PVC that is bound
// in between would seem to have lost its volume.
func (s *clusterState) readVolumes(ctx context.Context, client kubernetes.Interface, fallbackNamespace string) {
	allClaims := locate.Query{Resource: "persistentvolumeclaims", Fallback: fallbackNamespace}
	s.claimsErr = locate.EachIn(ctx, allClaims, client.CoreV1().PersistentVolumeClaims, s.addClaim)

	allPVs := locate.Query{Resource: "persistentvolumes"}
	s.pvsErr = locate.Each(ctx, allPVs, client.CoreV1().PersistentVolumes().List, s.addPV)
}

// readEvents adds the events that match a field selector to the cluster state.
func (s *clusterState) readEvents(
	ctx context.Context, client kubernetes.Interface, fieldSelector, fallbackNamespace string,
) error {
	matching := locate.Query{Resource: "events", Fields: fieldSelector, Fallback: fallbackNamespace}
	return locate.EachIn(ctx, matching, client.CoreV1().Events, s.addEvent)
}

// deferralReasons returns the reasons of the events with which a sidecar may have announced that it
// postpones one of the PVCs. It returns nil if no PVC can have been postponed.
func (s *clusterState) deferralReasons() []string {
	var reasons []string
	mayHavePendingDeletion := s.hasPendingDeletion || s.pvsErr != nil
	if s.hasUnboundClaim && mayHavePendingDeletion {
		reasons = append(reasons, wellknown.EventWaitForDeletion)
	}
	if s.hasCopyWithoutNode {
		reasons = append(reasons, wellknown.EventWaitForSourceNode)
	}
	return reasons
}

// listErrors joins the errors of all lists, including those that onDemand has read so far.
func (s *clusterState) listErrors() error {
	return errors.Join(s.claimsErr, s.pvsErr, s.attachmentsErr, s.eventsErr, s.onDemand.Err, s.Err())
}

func (s *clusterState) addClaim(claim *corev1.PersistentVolumeClaim) {
	// The managed fields are used only to learn when a node was selected for a waiting PVC.
	if !waits.ClaimWaits(claim) {
		claim.ManagedFields = nil
	}
	if claim.Spec.VolumeName == "" {
		s.hasUnboundClaim = true
		if waits.MayAwaitSourceNode(claim) {
			s.hasCopyWithoutNode = true
		}
	}
	s.claims[types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}] = claim
}

func (s *clusterState) addPV(pv *corev1.PersistentVolume) {
	pv.ManagedFields = nil
	// The driver may still be deleting a stamped volume, even if that has been rescued.
	if waits.VolumeWaits(pv) || !deletions.SentAt(pv).IsZero() {
		s.hasPendingDeletion = true
	}
	s.pvs[pv.Name] = pv
}

// addEvent stores an event, unless it is a warning about something other than provisioning or deletion.
func (s *clusterState) addEvent(event *corev1.Event) {
	if waits.IsForeign(event) || waits.IsAdvisory(event) {
		return
	}

	// The argument points into a page of the list, so storing it would keep the whole page in memory.
	eventCopy := *event
	uid := event.InvolvedObject.UID
	s.events[uid] = append(s.events[uid], &eventCopy)
}
