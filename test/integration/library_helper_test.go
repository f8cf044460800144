package integration

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/util/workqueue"
	library "sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// libraryProvisioner implements the Provisioner of sig-storage-lib-external-provisioner with our plans and PersistentVolumes.
type libraryProvisioner struct {
	driver   *driver.Driver
	client   kubernetes.Interface
	settings provisioning.Settings
	recorder record.EventRecorder
}

var (
	_ library.Provisioner      = (*libraryProvisioner)(nil)
	_ library.BlockProvisioner = (*libraryProvisioner)(nil)
)

func (u *libraryProvisioner) SupportsBlock(context.Context) bool { return true }

func (u *libraryProvisioner) Provision(ctx context.Context, o library.ProvisionOptions) (*corev1.PersistentVolume, library.ProvisioningState, error) {
	facts := provisioning.PlanFacts{Claim: o.PVC, Class: o.StorageClass, Translated: o.StorageClass, SelectedNode: o.SelectedNodeName, Granted: true}
	facts.Source, facts.SourceErr = source.Of(o.PVC, false)
	plan, _, err := provisioning.MakePlan(facts, u.settings)
	if outcome.Of(err) == outcome.NotOurs {
		u.recorder.Event(o.PVC, corev1.EventTypeNormal, "Provisioning", "Assuming an external populator will provision the volume")
		return nil, library.ProvisioningFinished, &library.IgnoredError{Reason: err.Error()}
	}
	if err != nil {
		return nil, stateOf(outcome.Of(err)), err
	}
	response, err := u.driver.CreateVolume(ctx, plan.Request)
	if err != nil {
		return nil, stateOf(outcome.OfCreate(err, plan.Reschedulable)), err
	}
	pv, _, err := u.settings.NewPV(plan, response, nil)
	return pv, stateOf(outcome.Of(err)), err
}

func stateOf(o outcome.Outcome) library.ProvisioningState {
	switch o {
	case outcome.Background:
		return library.ProvisioningInBackground
	case outcome.Reschedule:
		return library.ProvisioningReschedule
	case outcome.Unchanged:
		return library.ProvisioningNoChange
	case outcome.Done, outcome.Failed, outcome.NotOurs:
	}
	return library.ProvisioningFinished
}

func (u *libraryProvisioner) Delete(ctx context.Context, pv *corev1.PersistentVolume) error {
	attachments, err := u.client.StorageV1().VolumeAttachments().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, attachment := range attachments.Items {
		if name := attachment.Spec.Source.PersistentVolumeName; name != nil && *name == pv.Name {
			return &library.VolumeInUseError{Reason: "persistentvolume " + pv.Name + " is still attached to node " + attachment.Spec.NodeName}
		}
	}
	return u.driver.DeleteVolume(ctx, &csi.DeleteVolumeRequest{VolumeId: pv.Spec.CSI.VolumeHandle})
}

// comparedController is our controller or that of the library, with a driver of its own.
type comparedController struct {
	*driverEnvironment
	claim *corev1.PersistentVolumeClaim
	// runLibrary starts the library's controller; nil for ours.
	runLibrary func()
	// release continues the calls that a scenario has blocked; nil for none.
	release func()
}

func (s *comparedController) isOurs() bool { return s.runLibrary == nil }

// newLibrary creates the library's controller, with the same backoff as ours, and returns a function that runs it.
// The constructor changes client-go's global scheme, so no client may be in use.
func (g *driverEnvironment) newLibrary(topology bool) (run func()) {
	g.Helper()
	ctx, cancel := context.WithCancel(context.WithoutCancel(g.Context()))
	g.Cleanup(cancel)
	d, err := driver.Connect(ctx, driver.Config{Address: g.driver.Socket(), Timeout: driverTimeout})
	if err != nil {
		g.Fatal(err)
	}
	g.Cleanup(d.Close)
	config := controlplane.Shared(g.T).Config()
	// The library's event recorder cannot be stopped. Its requests fail after the test.
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if ctx.Err() != nil {
				return nil, errors.New("the test is over")
			}
			return next.RoundTrip(r)
		})
	})
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		g.Fatal(err)
	}
	controller := library.NewProvisionController(ctx, client, g.ns, &libraryProvisioner{
		driver: d, client: client, recorder: g.events.Recorder(wellknown.EventComponent),
		settings: provisioning.Settings{
			Driver: g.ns, VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1,
			Capabilities: provisioning.Capabilities{ControllerService: true, CreateDeleteVolume: true, Topology: topology},
		},
	}, library.LeaderElection(false), library.Threadiness(10), library.AddFinalizer(true),
		library.FailedProvisionThreshold(0), library.FailedDeleteThreshold(0),
		library.CreateProvisionedPVLimiter(workqueue.DefaultTypedControllerRateLimiter[string]()),
		library.RateLimiter(workqueue.NewTypedItemExponentialFailureRateLimiter[string](20*time.Millisecond, 200*time.Millisecond)),
	)
	return func() {
		ended := make(chan struct{})
		go func() { controller.Run(ctx); close(ended) }()
		g.Cleanup(func() { cancel(); <-ended })
	}
}

// observation is the externally visible result of a scenario.
type observation struct {
	// ClaimEvents and PVEvents are the distinct types and reasons of events, sorted, without those of kube-controller-manager.
	ClaimEvents, PVEvents []string
	// Requests are the distinct CreateVolume requests, without the UID of the claim.
	Requests []*csi.CreateVolumeRequest
	// Creates counts the calls for the claim, Deletes the volumes that were deleted.
	Creates, Deletes int
	// Claim is "gone", "bound" or "pending", the last with the selected node if there is one.
	Claim string
	// PV reports whether the claim's PersistentVolume exists.
	PV bool
	// Volumes is the number of volumes at the end.
	Volumes int
}

func (s *comparedController) observe() observation {
	s.Helper()
	uid := string(s.claim.UID)
	pvName := "pvc-" + uid
	st := observation{Volumes: len(s.driver.Volumes()), PV: s.getPV(pvName) != nil}
	st.ClaimEvents = s.eventReasons(s.ns, "involvedObject.uid="+uid)
	st.PVEvents = s.eventReasons("default", "involvedObject.name="+pvName)
	deleted := map[string]int{}
	for _, call := range s.driver.Calls("DeleteVolume") {
		if call.Code == codes.OK {
			deleted[call.Key]++
		}
	}
	st.Deletes = len(deleted)
	for id, n := range deleted {
		// The library is known to delete some volumes twice.
		if n > 1 && s.runLibrary == nil {
			s.Errorf("volume %s was deleted %d times", id, n)
		}
	}
	for _, call := range s.driver.Calls("CreateVolume") {
		if call.Key != pvName {
			continue
		}
		st.Creates++
		request, ok := proto.Clone(call.Create()).(*csi.CreateVolumeRequest)
		if !ok {
			s.Fatalf("request %v", call.Request)
		}
		request.Name = strings.ReplaceAll(request.GetName(), uid, "UID")
		if !slices.ContainsFunc(st.Requests, func(other *csi.CreateVolumeRequest) bool { return proto.Equal(request, other) }) {
			st.Requests = append(st.Requests, request)
		}
	}
	claim := s.getClaim("c")
	switch {
	case claim == nil:
		st.Claim = "gone"
	case claim.Status.Phase == corev1.ClaimBound:
		st.Claim = "bound"
	default:
		st.Claim = strings.TrimSpace("pending " + claim.Annotations[wellknown.AnnSelectedNode])
	}
	return st
}

func (s *comparedController) eventReasons(namespace, selector string) []string {
	s.Helper()
	list, err := s.clients.Core.CoreV1().Events(namespace).List(s.Context(), metav1.ListOptions{FieldSelector: selector})
	if err != nil && !apierrors.IsNotFound(err) {
		s.Fatal(err)
	}
	var reasons []string
	for _, event := range list.Items {
		if event.Source.Component != "persistentvolume-controller" {
			reasons = append(reasons, event.Type+" "+event.Reason)
		}
	}
	slices.Sort(reasons)
	return slices.Compact(reasons)
}
