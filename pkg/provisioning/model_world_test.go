package provisioning

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// The model has one claim, one driver, and one process at a time. It has all events that can happen to them, in every
// order. The transitions are those of Machine.Step. The process can be killed before each action. It is always the time
// epoch: when time passes, the times in the state move back.

// backend is the state of the volume in the storage system.
type backend uint8

const (
	nothing  backend = iota
	creating         // a call may still create the volume
	exists
)

// trouble is what can go wrong beside errors of the driver, crashes and the deletion of the claim. One at a time keeps
// the model small.
type trouble string

const (
	wrongClass    trouble = "a wrong class"
	lostClass     trouble = "a deleted class"
	lostNode      trouble = "a full or lost node"
	replacedNode  trouble = "a slow volume whose node is replaced"
	sameName      trouble = "a claim of the same name, whose volume may have the same directory"
	knownPath     trouble = "another claim, whose volume is known to have the same directory"
	takenName     trouble = "a PersistentVolume with the name of the volume"
	refusedPV     trouble = "a refused PersistentVolume"
	refusedClass  trouble = "a class whose PersistentVolumes are refused"
	refusedLeases trouble = "refused Leases"
	rollback      trouble = "a rollback"
	interference  trouble = "administrators, other processes and bugs"
)

const modelTimeout = 10 * time.Second

var (
	troubles   = []trouble{wrongClass, lostClass, lostNode, replacedNode, sameName, knownPath, takenName, refusedPV, refusedClass, refusedLeases, rollback, interference}
	epoch      = time.Unix(1e6, 0)
	machine    = Machine{Driver: "d", RetryMax: time.Minute, CreateTimeout: func(*csi.CreateVolumeRequest) time.Duration { return modelTimeout }}
	modelClaim = &corev1.PersistentVolumeClaim{}
	modelPV    = pvOnNode("h", "claim", "here", "zone")
	errSome    = errors.New("some")

	// A healthy driver serves only modelPlan, and a volume that it has begun.
	modelPlan, wrongClassPlan, lostNodePlan = planFor("right", "n"), planFor("wrong", "n"), planFor("right", "lost")
)

// returnedPlan is wrongClassPlan after the driver has rejected the corrected class.
var returnedPlan = &Plan{Claim: modelClaim, ClassDigest: "right", SelectedNode: "n", Request: wrongClassPlan.Request}

func planFor(class, node string) *Plan {
	request := &csi.CreateVolumeRequest{Name: "v", Parameters: map[string]string{"class": class, "node": node}}
	request.AccessibilityRequirements = &csi.TopologyRequirement{
		Preferred: []*csi.Topology{{Segments: map[string]string{"zone": "of-" + node}}},
	}
	return &Plan{Claim: modelClaim, ClassDigest: class, SelectedNode: node, Request: request}
}

// successor is the state of the volume of a second claim with the name of the first.
type successor uint8

const (
	noSuccessor successor = iota
	successorUnsaved
	successorBound
	successorRetained // released with Retain
	successorReleased // released with Delete: nobody needs its data
)

// volumeNamed returns a volume whose twins are doubtful, and whose delete delay is over. pv is nil for none.
func volumeNamed(name string, pv *corev1.PersistentVolume) BackingVolume {
	return BackingVolume{
		Name: name, Handle: "server#ns/data#" + name, Claim: types.NamespacedName{Namespace: "ns", Name: "data"}, PV: pv,
		Class:     &storagev1.StorageClass{Annotations: map[string]string{wellknown.AnnDeleteDelay: "1s"}},
		Directory: directory.Directory{Family: directory.AccessPoint, Host: "fs", Path: "ns/data", Known: true},
	}
}

func pvIn(uid types.UID, phase corev1.PersistentVolumePhase, policy corev1.PersistentVolumeReclaimPolicy) *corev1.PersistentVolume {
	pv := &corev1.PersistentVolume{}
	pv.UID, pv.Status.Phase = uid, phase
	pv.Spec.PersistentVolumeReclaimPolicy, pv.Spec.ClaimRef = policy, &corev1.ObjectReference{UID: uid}
	pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: "d"}
	return pv
}

var successorVolumes = map[successor][]BackingVolume{
	successorUnsaved:  {volumeNamed("pv-2", nil)},
	successorBound:    {volumeNamed("pv-2", pvIn("2", corev1.VolumeBound, corev1.PersistentVolumeReclaimDelete))},
	successorRetained: {volumeNamed("pv-2", pvIn("2", corev1.VolumeReleased, corev1.PersistentVolumeReclaimRetain))},
	successorReleased: {volumeNamed("pv-2", pvIn("2", corev1.VolumeReleased, corev1.PersistentVolumeReclaimDelete))},
}

var modelDirectory = directory.Directory{Family: directory.FileServer, Host: "server", Path: "ns/data", Known: true}

// JudgeDeletion asks the table of guards about a volume with a PersistentVolume; model_guards_test.go sets it.
// removesOnly reports that the PersistentVolume goes without the volume, and reports that it gets a report.
var JudgeDeletion func(s Settings, v BackingVolume, others []BackingVolume, recorded bool) (deletes, removesOnly, reports bool)

// volumes returns the volume of the model with that PersistentVolume, which is nil for none, and that of the successor.
func (w *world) volumes(pv *corev1.PersistentVolume) (own BackingVolume, others []BackingVolume) {
	own, others = volumeNamed("pv-1", pv), slices.Clone(successorVolumes[w.successor])
	if w.trouble == knownPath {
		own.Directory = modelDirectory
		for i := range others {
			others[i].Directory, others[i].Claim.Name = modelDirectory, "neighbour"
		}
	}
	return own, others
}

// erase is the effect of DeleteVolume.
func (w *world) erase() {
	w.backend, w.erased = nothing, w.erased || w.successor != noSuccessor && w.successor != successorReleased
}

// deleteSaved does what the deleter does with the PersistentVolume.
func (w *world) deleteSaved() {
	pv := pvIn("1", corev1.VolumeBound, corev1.PersistentVolumeReclaimDelete)
	if w.gone {
		pv.Status.Phase = corev1.VolumeReleased
	}
	if w.retained {
		pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	}
	own, others := w.volumes(pv)
	deletes, removesOnly, reports := JudgeDeletion(modelInstance.Settings, own, others, Outstanding(w.state) || w.recorded())
	switch {
	case deletes:
		w.erase()
		w.erased = w.erased || !w.gone
	case removesOnly && reports:
		w.reported = true
	case removesOnly: // the directory is the successor's from now on
		w.backend = nothing
	default:
		return
	}
	w.deleting = true
}

// deleteUnsaved does what the provisioner does with a volume that gets no PersistentVolume.
func (w *world) deleteUnsaved() Input {
	switch err := CheckUnused(w.volumes(nil)); {
	case errors.Is(err, ErrVolumeInUse): // the directory is the successor's from now on
		w.backend = nothing
		return w.step(VolumeInUse{Err: errSome})
	case err != nil:
		return w.step(VolumeDeleted{errSome})
	}
	w.erase()
	return w.step(VolumeDeleted{})
}

// modelInstance runs on the node "here".
var modelInstance = Instance{
	Settings: Settings{Driver: "d"}, Node: "here", Topology: &csi.Topology{Segments: map[string]string{"zone": "here"}},
}

// pvOnNode returns a PersistentVolume that the instance of the node has saved when its driver had that topology key.
func pvOnNode(handle string, claim types.UID, node, key string) *corev1.PersistentVolume {
	pv := pvIn(claim, corev1.VolumeBound, corev1.PersistentVolumeReclaimDelete)
	pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{
		Driver: "d", VolumeHandle: handle, VolumeAttributes: map[string]string{wellknown.AttributeIdentity: "1-2-d-" + node},
	}
	here := corev1.NodeSelectorRequirement{Key: key, Operator: corev1.NodeSelectorOpIn, Values: []string{node}}
	pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{
		NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{here}}},
	}}
	return pv
}

// namesake is a PersistentVolume that has the name of modelPV.
type namesake struct {
	what       string
	pv         *corev1.PersistentVolume
	sameVolume bool // then its user has data in the volume of the model
}

var namesakes = []*namesake{
	{"the same volume", modelPV, true},
	{"the same volume under an earlier topology key", pvOnNode("h", "claim", "here", "rack"), true},
	{"the same volume for another claim", pvOnNode("h", "other", "here", "zone"), true},
	{"the same handle on another node", pvOnNode("h", "claim", "there", "zone"), false},
	{"another volume", pvOnNode("h2", "claim", "here", "zone"), false},
	{"another volume for another claim", pvOnNode("h2", "other", "here", "zone"), false},
	{"a volume of another driver", &corev1.PersistentVolume{}, false},
}

// record is the content of the Lease; zero for none.
type record struct {
	plan                        *Plan
	unattended, cutOff, expired bool
}

// world is a state of the model. It is comparable.
type world struct {
	trouble  trouble
	wanted   *Plan // what the claim asks for; nil while it waits for a node
	gone     bool  // the claim was deleted
	nodeGone bool
	lease    record
	ended    bool // the operation has ended, and is about to be removed from its Lease
	backend  backend
	pv       bool // the PersistentVolume exists
	retained bool // its reclaim policy is Retain
	deleting bool // the PersistentVolume exists, and its volume was deleted
	data     bool // a user has written to the volume and retained it
	reported bool // the administrator was told to look for the volume

	classGone bool

	namesake    *namesake
	hadNamesake bool // there is only one in a story

	successor successor
	erased    bool // the data of a living claim, or of the successor, is lost

	// These are only for replacedNode and refusedClass.
	begun       *Plan // the request that the storage system works on
	second      bool  // another request has followed it
	secondKnown bool  // the administrator was told of that
	mayGiveUp   bool  // a restart, an hour or an answer has ended the wait for the first volume
	lifted      bool  // no policy rejects the PersistentVolumes of the wrong class any more
	hadHandle   bool  // the driver has returned a volume to this process

	dead    bool
	state   State
	todo    [5]Action // the next actions
	running Action    // the action without a result yet
	queued  bool      // the claim is in the queue, with or without a delay
}

func newWorld(t trouble) world {
	wanted := map[trouble]*Plan{wrongClass: wrongClassPlan, refusedClass: wrongClassPlan, lostNode: lostNodePlan, replacedNode: lostNodePlan}[t]
	return world{trouble: t, wanted: cmp.Or(wanted, modelPlan), queued: true}
}

func (w world) recorded() bool { return w.lease.plan != nil }

// act carries out the next action.
func (w *world) act() {
	next := w.todo[0]
	copy(w.todo[:], w.todo[1:])
	w.todo[len(w.todo)-1] = nil
	switch next.(type) {
	case RecordOperation, PrepareCall, SavePV, DeleteVolume, UnsetNode:
		w.running = next
	case CreateVolume:
		w.running, w.backend = next, max(w.backend, creating)
		op, _ := OperationOf(w.state)
		if w.trouble == replacedNode {
			w.second = w.second || w.begun != nil && w.begun != op.Plan
			w.begun = op.Plan
		}
	case WithdrawOperation, EndOperation:
		w.ended = w.recorded()
	case Report:
		w.reported = true
	case RecordEvent, ReleaseSource, Requeue:
	}
}

// step calls Step with the result of the running action, or at the start of a sync.
func (w *world) step(in Input) Input {
	next, actions := machine.Step(w.state, in, epoch)
	w.state = changeOperation(next, func(op *Operation) {
		op.BusySince, op.ReportedAt, op.Blocked = time.Time{}, time.Time{}, Blocked{} // they only space calls and events
		op.Progress.RequestedAt = epoch
		if op.Plan.Request == returnedPlan.Request && op.Plan.ClassDigest == returnedPlan.ClassDigest {
			op.Plan = returnedPlan // A copy would make each return a new state.
		}
		op.Progress.ClassReplaced, op.Progress.TopologyReplaced = false, false // they only choose words
		w.lease.cutOff = w.recorded() && op.Progress.CutOff && (w.trouble == refusedPV || w.trouble == refusedClass)
	})
	var todo []Action
	for _, action := range actions {
		switch action := action.(type) {
		case RecordEvent, ReleaseSource:
		case Requeue:
			w.queued = true
		case Report:
			if action.Reason != ReportReplaced { // that one does not excuse the loss of the record
				todo = append(todo, Report{})
			} else if w.trouble == replacedNode || w.trouble == refusedClass {
				w.secondKnown = true
			}
		case EndOperation:
			todo = append(todo, EndOperation{})
		case PrepareCall:
			plans := []*Plan{modelPlan, wrongClassPlan, lostNodePlan}
			action.Plan = plans[slices.IndexFunc(plans, func(p *Plan) bool { return p.Request == action.Plan.Request })]
			todo = append(todo, action)
		case RecordOperation, WithdrawOperation, CreateVolume, SavePV, DeleteVolume, UnsetNode:
			todo = append(todo, action)
		}
	}
	w.running, w.todo = nil, [5]Action{}
	copy(w.todo[:], todo)
	return in
}

func changeOperation(s State, change func(*Operation)) State {
	switch s := s.(type) {
	case Creating:
		change(&s.Operation)
		return s
	case Uncertain:
		change(&s.Operation)
		return s
	case Unsaved:
		change(&s.Operation)
		s.failedDeletes = 0
		return s
	case nil, Skipped, Blocked, Beginning, AwaitingNode, Saved:
	}
	return s
}

// pass lets a few minutes or a day pass.
func (w *world) pass(day bool) {
	age := func(times ...*time.Time) {
		for _, t := range times {
			if !t.IsZero() {
				*t = epoch.Add(-maxIdle)
			}
		}
	}
	w.state = changeOperation(w.state, func(op *Operation) {
		age(&op.Calls.mayRunSince, &op.cutOffAt, &op.nodeGoneSince, &op.classMissingSince)
		op.notBefore = time.Time{}
		if day || op.repeatUntil.Before(epoch.Add(maxRequestAge)) {
			age(&op.repeatUntil)
		}
		if day {
			w.mayGiveUp = w.trouble == replacedNode
			age(&op.Progress.OrphanedSince, &op.Progress.WaitingSince)
			w.lease.expired = w.recorded() && op.Progress.IsOrphaned()
		}
	})
	if s, ok := w.state.(Unsaved); ok {
		age(&s.RefusedSince)
		w.state = s
	}
}

func (w *world) kill() {
	w.dead, w.ended, w.queued, w.hadHandle = true, false, false, false
	w.mayGiveUp = w.trouble == replacedNode
	w.state, w.todo, w.running = nil, [5]Action{}, nil
}

// tracked reports whether a volume that may exist has a PersistentVolume, a record, a report, or an operation in the process.
func (w world) tracked() bool {
	inProcess := Outstanding(w.state) || slices.Contains(w.todo[:], Action(Report{}))
	return w.backend == nothing || w.pv || w.recorded() || w.reported || inProcess
}
