package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
)

// snapshot is what status reads in advance. Judging it can send further requests, through followed.
// With an error, the fields before it may lack objects.
type snapshot struct {
	*locate.Inventory
	serverVersion string

	claims         map[types.NamespacedName]*corev1.PersistentVolumeClaim
	claimsErr      error
	pvs            map[string]*corev1.PersistentVolume
	pvsErr         error
	attachments    map[string][]*storagev1.VolumeAttachment // by PersistentVolume
	attachmentsErr error
	// Inventory has the errors of pods and workloads.
	pods       waits.Pods
	workloads  waits.Workloads
	records    []operations.Record
	recordsErr error
	events     map[types.UID][]*corev1.Event // about provisioning and deletion
	eventsErr  error

	// These say whether any claim or PersistentVolume is such a one; see possibleDeferrals.
	hasUnbound, hasCopyWithoutNode, hasDeletion bool
	// readNamesakes sets these.
	namesakes  map[types.NamespacedName][]*corev1.PersistentVolume
	namespaces map[string]namespaceAge
	// followed reads the further objects that only some PVCs need; see followClaims.
	followed *follow.Reader
}

func newSnapshot() *snapshot {
	return &snapshot{
		claims:      waits.Claims{},
		pvs:         map[string]*corev1.PersistentVolume{},
		attachments: map[string][]*storagev1.VolumeAttachment{},
		pods:        waits.Pods{},
		workloads:   waits.Workloads{},
		events:      waits.Events{},
		followed:    &follow.Reader{},
	}
}

// read lists the kinds that every report needs, all at the same time. Where all namespaces may not be
// read, it reads fallback. The error is that of an API server that does not answer.
func read(ctx context.Context, client kubernetes.Interface, caller *options.Options, fallback string) (*snapshot, error) {
	s := newSnapshot()
	server, err := discovery.ToServerVersionInterfaceWithContext(client.Discovery()).ServerVersionWithContext(ctx)
	if err != nil {
		return nil, fmt.Errorf("query the API server: %w", err)
	}
	s.serverVersion = server.GitVersion

	core := client.CoreV1()
	var reading sync.WaitGroup
	reading.Go(func() {
		s.Inventory = locate.Survey{Client: client, Caller: caller, Fallback: fallback, OnPod: s.pods.Add, OnWorkload: s.workloads.Add}.Read(ctx)
	})
	reading.Go(func() {
		q := locate.Query{Resource: "persistentvolumeclaims", Fallback: fallback}
		s.claimsErr = locate.EachIn(ctx, q, core.PersistentVolumeClaims, s.addClaim)
	})
	reading.Go(func() {
		s.pvsErr = locate.Each(ctx, locate.Query{Resource: "persistentvolumes"}, core.PersistentVolumes().List, s.addPV)
	})
	reading.Go(func() { s.attachments, s.attachmentsErr = follow.New(ctx, client, metav1.NamespaceAll).Attachments() })
	readEvents := func(fields string) error {
		return locate.EachIn(ctx, locate.Query{Resource: "events", Fields: fields, Fallback: fallback}, core.Events, s.addEvent)
	}
	reading.Go(func() { s.eventsErr = readEvents("type=" + corev1.EventTypeWarning) })
	reading.Wait()
	// Each list of events makes the API server read all of them, so these are listed only if a claim may have one.
	for _, reason := range s.possibleDeferrals() {
		s.eventsErr = cmp.Or(s.eventsErr, readEvents("reason="+reason))
	}
	s.readNamesakes(ctx, client)
	s.records, s.recordsErr = operations.RecordsOf(s.Leases), s.LeasesErr
	return s, context.Cause(ctx)
}

// possibleDeferrals returns the reasons of the events with which a sidecar may have put off one of the claims.
func (s *snapshot) possibleDeferrals() (reasons []string) {
	if s.hasUnbound && (s.hasDeletion || s.pvsErr != nil) {
		reasons = append(reasons, waits.ReasonWaitForDeletion)
	}
	if s.hasCopyWithoutNode {
		reasons = append(reasons, waits.ReasonWaitForSourceNode)
	}
	return reasons
}

// err joins the errors of all lists.
func (s *snapshot) err() error {
	return errors.Join(s.claimsErr, s.pvsErr, s.attachmentsErr, s.eventsErr, s.followed.Err, s.Err())
}

func (s *snapshot) addClaim(claim *corev1.PersistentVolumeClaim) {
	if !waits.ClaimWaits(claim) {
		claim.ManagedFields = nil // they tell only when a node was selected
	}
	if claim.Spec.VolumeName == "" {
		s.hasUnbound, s.hasCopyWithoutNode = true, s.hasCopyWithoutNode || waits.MayAwaitSourceNode(claim)
	}
	s.claims[types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}] = claim
}

func (s *snapshot) addPV(pv *corev1.PersistentVolume) {
	pv.ManagedFields = nil
	s.hasDeletion = s.hasDeletion || waits.VolumeWaits(pv)
	s.pvs[pv.Name] = pv
}

func (s *snapshot) addEvent(event *corev1.Event) {
	if kept := *event; !waits.IsForeign(event) { // a copy, or its whole page stays in memory
		s.events[kept.InvolvedObject.UID] = append(s.events[kept.InvolvedObject.UID], &kept)
	}
}
