package integration

import (
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/testing/protocmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// scenario is a behaviour of a driver and a user, for which our controller is compared with that of the library.
type scenario struct {
	class    func(*fixture.ClassBuilder)
	claim    func(*fixture.ClaimBuilder)
	rules    []memdriver.Rule
	topology bool
	// before, if not nil, is called before the claim is created.
	before func(s *comparedController)
	// run acts as the user and waits for the result.
	run func(s *comparedController)
	// timingDependent names the fields of the observation that depend on timing. They are not compared.
	timingDependent []string
	// differences maps the fields of the observation that must differ to the reason.
	differences map[string]string
}

func waitForVolume(s *comparedController) { s.waitBound("c") }

func createAndDelete(s *comparedController) {
	s.waitBound("c")
	s.deleteClaim("c")
	s.waitEmpty()
}

// deleteDuringCreate deletes the claim while CreateVolume calls time out. It waits until the controller has seen that,
// and for two more calls.
func deleteDuringCreate(s *comparedController) {
	s.waitEnded("CreateVolume", 1)
	s.deleteClaim("c")
	await.Until(s.T, "claim is deleted", func() bool { return s.getClaim("c") == nil })
	later := s.createClaim(s.assignedClaim("later").Selector("a", "b")) // fails without a call
	s.waitForEvent(s.ns, later.UID, "ProvisioningFailed")
	s.deleteClaim("later")
	s.waitStarted("CreateVolume", s.countCreates()+2)
}

// waitForFailure waits for a ProvisioningFailed event.
func waitForFailure(s *comparedController) { s.waitForEvent(s.ns, s.claim.UID, "ProvisioningFailed") }

func scenarios() map[string]scenario {
	late := func(class *fixture.ClassBuilder) { class.WaitForFirstConsumer() }
	onNode := func(claim *fixture.ClaimBuilder) { claim.SelectedNode("node-1") }
	return map[string]scenario{
		"a volume":                             {run: waitForVolume},
		"a volume is created and deleted":      {run: createAndDelete},
		"final errors, then a volume":          {rules: []memdriver.Rule{memdriver.Fail("CreateVolume", codes.Internal, 3)}, run: waitForVolume},
		"NotFound, then a volume":              {rules: []memdriver.Rule{memdriver.Fail("CreateVolume", codes.NotFound, 2)}, run: waitForVolume},
		"Aborted, then a volume":               {rules: []memdriver.Rule{memdriver.Fail("CreateVolume", codes.Aborted, 3)}, run: waitForVolume},
		"timeouts, then a volume":              {rules: []memdriver.Rule{memdriver.FailLate("CreateVolume", codes.DeadlineExceeded, 2)}, run: waitForVolume},
		"a timeout, an error, then a volume":   {rules: []memdriver.Rule{memdriver.Fail("CreateVolume", codes.DeadlineExceeded, 1), memdriver.Fail("CreateVolume", codes.Internal, 1)}, run: waitForVolume},
		"the driver is full, no topology":      {rules: []memdriver.Rule{memdriver.Fail("CreateVolume", codes.ResourceExhausted, 2)}, class: late, claim: onNode, run: waitForVolume},
		"a class with an unknown parameter":    {class: func(class *fixture.ClassBuilder) { class.Parameter("csi.storage.k8s.io/unknown", "x") }, run: waitForFailure},
		"a claim with a selector":              {claim: func(claim *fixture.ClaimBuilder) { claim.Selector("a", "b") }, run: waitForFailure},
		"an infeasible request":                {rules: []memdriver.Rule{memdriver.Fail("CreateVolume", codes.InvalidArgument, 0)}, run: waitForFailure},
		"a volume that is deleted with errors": {rules: []memdriver.Rule{memdriver.Fail("DeleteVolume", codes.Internal, 2)}, run: createAndDelete},
		"a volume with reclaim policy Retain": {
			class: func(class *fixture.ClassBuilder) { class.Policy(corev1.PersistentVolumeReclaimRetain) },
			run: func(s *comparedController) {
				pv := s.waitBound("c")
				s.deleteClaim("c")
				await.Until(s.T, "released", func() bool { return s.getPV(pv.Name).Status.Phase == corev1.VolumeReleased })
				await.Until(s.T, "our finalizer is removed", func() bool {
					return !slices.Contains(s.getPV(pv.Name).Finalizers, "external-provisioner.volume.kubernetes.io/finalizer")
				})
			},
		},
		"the node is full": {
			rules: []memdriver.Rule{memdriver.Fail("CreateVolume", codes.ResourceExhausted, 1)}, class: late, claim: onNode, topology: true,
			run: func(s *comparedController) {
				waitForFailure(s)
				await.Until(s.T, "the selected node is removed", func() bool { return s.getClaim("c").Annotations["volume.kubernetes.io/selected-node"] == "" })
			},
		},
		"timeouts, and the claim is deleted": {
			rules: []memdriver.Rule{memdriver.FailLate("CreateVolume", codes.DeadlineExceeded, 0)}, timingDependent: []string{"Creates"},
			run: func(s *comparedController) {
				deleteDuringCreate(s)
				s.driver.ClearRules()
				s.waitEmpty()
			},
		},
		"no node is selected": {class: late, run: func(s *comparedController) {
			s.createClaim(s.assignedClaim("later").SelectedNode("n")) // when it is bound, the controller has seen the first claim
			s.waitBound("later")
			s.deleteClaim("later")
			s.waitEnded("DeleteVolume", 1)
			await.Until(s.T, "it is deleted", func() bool { return len(s.pvNames()) == 0 })
		}},
		"an attached volume": {run: func(s *comparedController) {
			pv := s.waitBound("c")
			detach := s.attach(pv, "n")
			s.deleteClaim("c")
			s.waitForEvent("default", pv.UID, "VolumeDelete", "is still attached to node n")
			detach()
			s.waitEmpty()
		}},
		"a claim with a volume populator": {
			claim: func(claim *fixture.ClaimBuilder) { claim.From("example.com", "Recipe", "r") },
			run: func(s *comparedController) {
				s.waitForEvent(s.ns, s.claim.UID, "Provisioning", "Assuming an external populator")
			},
		},
		"an infeasible request is edited": {
			rules: []memdriver.Rule{memdriver.Fail("CreateVolume", codes.InvalidArgument, 1)},
			run: func(s *comparedController) {
				waitForFailure(s)
				s.updateClaim("c", func(claim *corev1.PersistentVolumeClaim) bool {
					claim.Annotations["volume.kubernetes.io/a"] = "b"
					return true
				})
				s.createClaim(s.assignedClaim("later"))
				s.waitBound("later")
				if s.isOurs() {
					s.waitForEvent(s.ns, s.claim.UID, "ProvisioningSucceeded")
					s.waitBound("c")
				}
				s.deleteClaim("later")
				s.waitEnded("DeleteVolume", 1)
				await.Until(s.T, "it is deleted", func() bool { return s.getClaim("later") == nil })
			},
			differences: map[string]string{
				"ClaimEvents": "a change of the claim ends the long backoff", "Creates": "a change of the claim ends the long backoff", "Claim": "a change of the claim ends the long backoff",
				"PV": "a change of the claim ends the long backoff", "Volumes": "a change of the claim ends the long backoff",
			},
		},
		"the name of the PersistentVolume is in use": {
			before: func(s *comparedController) { s.release = s.blockCreates(1) },
			run: func(s *comparedController) {
				s.waitStarted("CreateVolume", 1)
				s.createPV(fixture.PV("pvc-" + string(s.claim.UID)).Driver("other").Class("other").Policy(corev1.PersistentVolumeReclaimRetain).Obj())
				s.release()
				if s.isOurs() {
					s.waitForEvent(s.ns, s.claim.UID, "ProvisioningFailed", "is for another volume")
				} else {
					s.waitForEvent(s.ns, s.claim.UID, "ProvisioningSucceeded")
				}
			},
			differences: map[string]string{"ClaimEvents": "a PersistentVolume of another driver is no success"},
		},
		"an error after a timeout, and the claim is deleted": {
			rules: []memdriver.Rule{memdriver.FailLate("CreateVolume", codes.DeadlineExceeded, 0)}, timingDependent: []string{"Creates"},
			run: func(s *comparedController) {
				deleteDuringCreate(s)
				s.driver.Add(memdriver.Fail("CreateVolume", codes.Internal, 1))
				await.Until(s.T, "a call has failed", func() bool {
					return slices.ContainsFunc(s.driver.Calls("CreateVolume"), func(call memdriver.Call) bool { return call.Code == codes.Internal })
				})
				s.driver.ClearRules()
				if s.isOurs() {
					s.waitEmpty()
				}
			},
			differences: map[string]string{"Deletes": "one final error does not end a create that timed out before", "Volumes": "the library leaks the volume"},
		},
	}
}

// Our controller and that of the library, with the same plans and drivers with the same behaviour, have the same observable
// results, except for documented differences.
func TestSameBehaviourAsLibrary(t *testing.T) { //nolint:tparallel // the library's constructor allows no concurrent clients
	cluster.Long(t, "two controllers for each scenario")
	libraries := map[string]*comparedController{}
	for name, b := range scenarios() {
		s := b.newController(t)
		s.runLibrary = s.newLibrary(b.topology)
		libraries[name] = s
	}
	for name, b := range scenarios() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ours, theirs := b.newController(t), libraries[name]
			theirs.T = t
			theirs.runLibrary()
			ours.startProcess(func(cfg *kit.Setup) {
				cfg.Settings.Capabilities.Topology = b.topology
				if slices.ContainsFunc(b.rules, func(r memdriver.Rule) bool { return r.Code == codes.InvalidArgument }) {
					cfg.RetryMax = 5 * time.Minute // how long the library puts off an infeasible request
				}
			})
			b.start(theirs)
			b.start(ours)
			var want, got observation
			isEqual := func() bool {
				want, got = theirs.observe(), ours.observe()
				// The expected differences are checked below.
				for _, field := range slices.AppendSeq(slices.Clone(b.timingDependent), maps.Keys(b.differences)) {
					reflect.ValueOf(&want).Elem().FieldByName(field).SetZero()
					reflect.ValueOf(&got).Elem().FieldByName(field).SetZero()
				}
				return cmp.Equal(want, got, protocmp.Transform())
			}
			defer func() {
				if t.Failed() {
					t.Logf("(-library +ours):\n%s", cmp.Diff(want, got, protocmp.Transform()))
				}
			}()
			await.Until(t, "the results are equal", isEqual)
			library, our := reflect.ValueOf(theirs.observe()), reflect.ValueOf(ours.observe())
			for field, why := range b.differences {
				if reflect.DeepEqual(library.FieldByName(field).Interface(), our.FieldByName(field).Interface()) {
					t.Errorf("%s does not differ, although %s: %v", field, why, our.FieldByName(field).Interface())
				}
			}
		})
	}
}

// newController creates an environment whose driver behaves as the scenario requires.
func (b scenario) newController(t *testing.T) *comparedController {
	t.Helper()
	edit := []func(*fixture.ClassBuilder){}
	if b.class != nil {
		edit = append(edit, b.class)
	}
	s := &comparedController{driverEnvironment: newDriverEnvironment(t, memdriver.Config{}, edit...)}
	// The last added rule applies first.
	for _, rule := range slices.Backward(b.rules) {
		s.driver.Add(rule)
	}
	return s
}

// start creates the claim and runs the scenario.
func (b scenario) start(s *comparedController) {
	s.Helper()
	if b.before != nil {
		b.before(s)
	}
	claim := s.assignedClaim("c")
	if b.claim != nil {
		b.claim(claim)
	}
	s.claim = s.createClaim(claim)
	b.run(s)
}
