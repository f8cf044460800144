package provisioning

import (
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// move is a possible next event.
type move struct {
	name string
	next world
	// input is the input of Step; nil if it was not called.
	input Input
}

type option func(name string, possible bool, change func(n *world) Input)

// moves returns all possible next events.
func (w world) moves() []move {
	var list []move
	can := func(name string, possible bool, change func(n *world) Input) {
		if possible {
			n := w
			if in := change(&n); n != w {
				list = append(list, move{name, n, in})
			}
		}
	}
	w.userMoves(can)
	w.otherMoves(can)
	switch {
	case w.dead:
	case w.todo[0] != nil:
		can("the next action", true, func(n *world) Input { n.act(); return nil })
	case w.running == Action(CreateVolume{}):
		w.answers(can)
	case w.running == Action(SavePV{}):
		w.saves(can)
	case w.running != nil:
		w.results(can)
	default:
		w.idleMoves(can)
	}
	return list
}

// input returns the change that calls Step.
func input(in Input) func(*world) Input { return func(n *world) Input { return n.step(in) } }

// userMoves change the objects of the cluster.
func (w world) userMoves(can option) {
	repair := func(n *world) Input { n.wanted, n.nodeGone, n.queued = modelPlan, false, !n.dead; return nil }
	can("the claim is deleted", !w.gone, func(n *world) Input { n.gone = true; return repair(n) })
	can("the class is corrected", w.wanted == wrongClassPlan, repair)
	can("the class is deleted", w.trouble == lostClass, func(n *world) Input { n.classGone = true; return repair(n) })
	can("the class returns", w.classGone, func(n *world) Input { n.classGone = false; return repair(n) })
	can("the policy is lifted", w.trouble == refusedClass, func(n *world) Input { n.lifted = true; return nil })
	can("the node is deleted", w.wanted == lostNodePlan, func(n *world) Input { n.nodeGone = true; return nil })
	can("the scheduler selects a node", w.wanted == nil, repair)
	second := func(name string, from, to successor) {
		can(name, (w.trouble == sameName || w.trouble == knownPath) && w.gone && w.successor == from, func(n *world) Input { n.successor = to; return nil })
	}
	second("a claim of the same name gets a volume", noSuccessor, successorUnsaved)
	second("the second claim is bound", successorUnsaved, successorBound)
	second("the second claim is deleted, and its volume retained", successorBound, successorRetained)
	second("the second claim is deleted", successorBound, successorReleased)
	can("another provisioner serves the claim, whose user retains the data", w.trouble == rollback && w.dead && w.recorded() && !w.gone,
		func(n *world) Input {
			n.backend, n.data = exists, true
			n.gone, n.pv, n.lease.unattended = true, false, true
			return nil
		})
}

// otherMoves are events in the storage system, and the start and end of processes.
func (w world) otherMoves(can option) {
	can("the storage system creates the volume", w.backend == creating, func(n *world) Input { n.backend = exists; return nil })
	can("the storage system gives up", w.backend == creating && w.running != Action(CreateVolume{}) && w.trouble != replacedNode, func(n *world) Input {
		n.backend = nothing
		return nil
	})
	can("another process saves the PersistentVolume", w.trouble == interference && !w.gone && w.backend == exists && Outstanding(w.state),
		func(n *world) Input { n.pv = true; return nil })
	_, unsaved := w.state.(Unsaved)
	mayAppear := w.trouble == takenName && unsaved && !w.hadNamesake && !w.pv && w.backend == exists
	for _, other := range namesakes {
		can("a PersistentVolume of that name gets "+other.what, mayAppear,
			func(n *world) Input {
				n.namesake, n.hadNamesake = other, true
				n.pv, n.retained, n.data = other.sameVolume, other.sameVolume, other.sameVolume
				return nil
			})
	}
	can("the other PersistentVolume is removed", w.namesake != nil && !w.namesake.sameVolume,
		func(n *world) Input { n.namesake, n.queued = nil, !n.dead; return nil })
	can("the process is killed", !w.dead, func(n *world) Input { n.kill(); return nil })
	can("a process starts", w.dead, func(n *world) Input {
		n.dead, n.queued = false, true
		if !n.recorded() {
			return nil
		}
		in := Recovered{
			Plan: n.lease.plan, PV: map[bool]string{true: "v"}[n.pv], Takeover: Takeover{At: epoch, OtherPod: true, CutOffAt: epoch},
			Progress: Progress{Unattended: n.lease.unattended, CutOff: n.lease.cutOff},
		}
		if n.lease.expired {
			in.Progress.OrphanedSince = epoch.Add(-maxIdle)
		}
		return n.step(in)
	})
}

// idleMoves are possible while no action is running.
func (w world) idleMoves(can option) {
	can("minutes pass", true, func(n *world) Input { n.pass(false); return nil })
	can("a day passes", true, func(n *world) Input { n.pass(true); return nil })
	can("the record is cleared", w.ended, func(n *world) Input { n.lease, n.ended = record{}, false; return nil })
	can("the deleter looks at the PersistentVolume", w.pv && !w.deleting, func(n *world) Input { n.deleteSaved(); return nil })
	can("the PersistentVolume is removed", w.deleting, func(n *world) Input { n.pv, n.deleting = false, false; return nil })
	_, open := w.state.(Uncertain)
	hasNeighbour := w.trouble == knownPath && w.successor > successorUnsaved
	can("the orphan is left to the PersistentVolume of its directory", open && hasNeighbour && !w.pv, func(n *world) Input {
		n.backend = nothing
		return n.step(VolumeInUse{Err: errSome})
	})
	can("the claim is synced", w.queued, (*world).sync)
	if w.trouble != interference {
		return
	}
	_, saved := w.state.(Saved)
	can("the PersistentVolume is deleted before it is bound", saved && w.pv && !w.gone && !w.recorded(), func(n *world) Input {
		n.pv = false
		n.reported = true // The deleter reports the volume, and keeps it.
		n.queued = true
		return nil
	})
	needed := !Outstanding(w.state) && !w.gone && !w.pv
	can("the claim has no StorageClass", needed, input(Ignored{Claim: modelClaim}))
	can("there is no plan", needed, input(Failed{Claim: modelClaim, Err: errSome}))
	can("too many operations are orphaned", Outstanding(w.state) && w.gone, input(Abandoned{Reason: ReportExpired}))
	can("an administrator ends the operation", Outstanding(w.state), func(n *world) Input {
		n.lease, n.reported = record{}, true
		return n.step(OperationEnded{ByAdministrator: true})
	})
}

// sync does what the controller does with a key of its queue.
func (w *world) sync() Input {
	w.queued = false
	_, open := w.state.(Uncertain)
	switch _, unsaved := w.state.(Unsaved); {
	case unsaved:
		w.running = SavePV{}
		return nil
	case open && w.pv:
		return w.step(PVExists{Name: "v"})
	case open && w.gone:
		op, _ := OperationOf(w.state)
		return w.step(Observed{Standing: Orphaned, Changed: op.Plan == wrongClassPlan, classMissing: w.classGone})
	case open && w.classGone:
		return w.step(Observed{Err: errSome, classMissing: true})
	case open && w.wanted == nil:
		return w.step(Observed{Standing: WaitingForNode})
	case open && w.nodeGone:
		return w.step(Observed{SelectedNode: "lost", NodeGone: true})
	case open:
		return w.step(Observed{Plan: w.wanted, topology: topologyCurrent})
	case w.gone, w.pv, w.classGone, w.wanted == nil:
		return w.step(NotNeeded{})
	case w.nodeGone:
		return w.step(Failed{Claim: claimOnLostNode, Err: outcome.With(outcome.Reschedule, errSome)})
	}
	return w.step(Planned{w.wanted})
}

var claimOnLostNode = &corev1.PersistentVolumeClaim{
	Annotations: map[string]string{wellknown.AnnSelectedNode: "lost"},
}

// failedCall returns the input for a call at that time that ended with err.
func failedCall(err error, at time.Time, orphaned bool) Failed {
	known, classified := errors.AsType[*outcome.Error](err)
	call := &Call{
		Start: at, Outcome: outcome.OfCreate(err, true), Code: outcome.Code(err),
		MayBeRunning: outcome.MayBeRunning(err), CutOff: classified && known.CutOff,
	}
	return Failed{Claim: modelClaim, Err: outcome.With(call.Outcome, err), Call: call, Deleted: orphaned}
}

var (
	errTimeout = outcome.WithoutAnswer(status.Error(codes.DeadlineExceeded, "deadline"))
	errCutName = outcome.WithSlow(outcome.Failed, errSome)
)

// answers are the results of a CreateVolume call.
func (w world) answers(can option) {
	op, _ := OperationOf(w.state)
	answer := func(code codes.Code) func(*world) Input {
		return func(n *world) Input {
			in := failedCall(status.Error(code, "answer"), epoch, n.gone)
			if !op.Calls.Unanswered && in.Call.Outcome != outcome.Background {
				n.backend, n.begun = nothing, nil
			}
			return n.step(in)
		}
	}
	serves := op.Plan == modelPlan || w.trouble == refusedClass || w.trouble == replacedNode && w.backend == exists
	conflicts := w.trouble == refusedClass && w.begun != nil && w.begun.Request != op.Plan.Request
	can("the volume exists with the earlier class", conflicts, func(n *world) Input {
		return n.step(failedCall(status.Error(codes.AlreadyExists, "answer"), epoch, n.gone))
	})
	can("the driver answers OK", serves, func(n *world) Input {
		n.backend = exists
		if w.trouble == refusedClass {
			n.begun, n.second, n.hadHandle = op.Plan, w.second || conflicts, true
		}
		return n.step(Created{PV: modelPV, Handle: "h"})
	})
	can("the call times out", true, func(n *world) Input { return n.step(failedCall(errTimeout, epoch, n.gone)) })
	if w.trouble == replacedNode { // its first call is cut off
		can("the driver is busy", op.Calls.Unanswered, answer(codes.Aborted))
		idle := w
		idle.mayGiveUp = true
		can("the backend is unavailable", op.Calls.Unanswered, func(n *world) Input { *n = idle; return answer(codes.Unavailable)(n) })
		can("a final error", op.Calls.Unanswered, func(n *world) Input { *n = idle; return answer(codes.Internal)(n) })
		return
	}
	can("the backend is unavailable", true, answer(codes.Unavailable))
	can("the backend is unavailable for the lost node", op.Plan == lostNodePlan, answer(codes.Unavailable))
	// The final error of a first call is true. That of a later one may hide the volume of an earlier call.
	mayFail := op.Calls.Unanswered || w.backend == creating
	can("a final error", mayFail, answer(codes.Internal))
	can("the request is invalid", mayFail && op.Plan == wrongClassPlan, answer(codes.InvalidArgument))
	can("the node is full", mayFail && op.Plan == lostNodePlan, answer(codes.ResourceExhausted))
	can("the call panics", w.trouble == interference, input(Interrupted{}))
	can("the call is not sent", op.Calls.Unanswered, input(Failed{Claim: modelClaim, Err: errSome, Deleted: w.gone}))
	can("the call is withdrawn", op.Calls.Unanswered, input(Withdrawn{}))
	nameIsCut := w.trouble == interference && !w.pv && !w.data
	can("the driver returns another claim's volume, which does not fit", nameIsCut, func(n *world) Input {
		n.backend = nothing
		if n.gone {
			return n.step(VolumeInUse{Err: errSome})
		}
		return n.step(VolumeInUse{Err: errCutName})
	})
	can("a volume that does not fit is kept, and the claim is gone", nameIsCut && w.gone, input(Abandoned{Reason: ReportShared}))
}

// saves are the results of SavePV.
func (w world) saves(can option) {
	s, _ := w.state.(Unsaved)
	if w.namesake != nil {
		can("the name is taken", true, input(modelInstance.CompareExisting(s.PV, w.namesake.pv, w.gone)))
		return
	}
	claim := map[bool]*corev1.PersistentVolumeClaim{false: modelClaim}[w.gone]
	if s.Plan.Request == wrongClassPlan.Request && !w.lifted {
		var in Input = PVRefused{Err: errSome, Unwanted: s.IsUnwanted(claim), Orphaned: w.gone}
		if !w.gone && w.wanted.ClassDigest != s.Plan.ClassDigest {
			in = Observed{Plan: w.wanted, Changed: true}
		}
		can("a policy rejects the PersistentVolume", true, input(in))
		return
	}
	retains := s.ToSave(s.IsOrphaned(claim)).Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
	can("the PersistentVolume is saved", true, func(n *world) Input {
		n.pv, n.retained = true, retains
		return n.step(PVExists{Name: "v", Claim: modelClaim, Retained: retains})
	})
	if w.pv || w.trouble == wrongClass || w.trouble == lostClass || w.trouble == lostNode || w.trouble == replacedNode || w.trouble == takenName || w.trouble == refusedClass {
		return
	}
	can("the PersistentVolume is saved, and the response is lost", true, func(n *world) Input {
		n.pv, n.retained = true, retains
		return n.step(PVRefused{Err: errSome, Orphaned: n.gone})
	})
	can("the volume belongs to another claim", !w.data, func(n *world) Input { n.backend = nothing; return n.step(VolumeInUse{Err: errSome}) })
	can("the driver has cut the name", w.trouble == interference && !w.gone, func(n *world) Input {
		n.backend = nothing
		return n.step(VolumeInUse{Err: errCutName})
	})
	can("the API server fails", true, input(PVRefused{Err: errSome, Orphaned: w.gone}))
	can("the PersistentVolume is refused", true, input(PVRefused{Err: errSome, Unwanted: s.IsUnwanted(claim), Orphaned: w.gone}))
	can("the PersistentVolume is invalid", true, input(PVRefused{Err: errSome, Unwanted: s.IsUnwanted(claim), Orphaned: w.gone, Invalid: true}))
	can("the claim has a volume on another node", w.gone, input(VolumeExtra{errSome}))
}

// results are the results of the other actions.
func (w world) results(can option) {
	op, _ := OperationOf(w.state)
	recording := w.running == Action(RecordOperation{})
	_, first := w.state.(Beginning)
	can("the wait for the record ends", recording && (!first || !w.gone), func(n *world) Input {
		switch {
		case w.trouble == refusedLeases:
		case first:
			n.lease, n.ended = record{plan: op.Plan}, false
		default:
			n.lease.plan, n.ended = op.Plan, false
		}
		return n.step(Recorded{Unprotected: w.trouble == refusedLeases})
	})
	can("the operation is withdrawn", recording, input(Withdrawn{}))
	can("the operation is recorded and withdrawn", recording && first && w.trouble == interference, func(n *world) Input {
		n.lease = record{plan: op.Plan}
		return n.step(Withdrawn{})
	})

	call, preparing := w.running.(PrepareCall)
	can("the call is prepared", preparing, input(Retried(call)))
	can("the secret cannot be read", preparing, input(Failed{Claim: modelClaim, Err: errSome}))
	can("the class names another secret", preparing, input(Stuck{"c"}))

	_, deleting := w.running.(DeleteVolume)
	can("DeleteVolume succeeds", deleting, (*world).deleteUnsaved)
	can("DeleteVolume fails", deleting, input(VolumeDeleted{errSome}))

	_, unsetting := w.running.(UnsetNode)
	can("the node is unset", unsetting && w.wanted == lostNodePlan, func(n *world) Input {
		n.wanted, n.nodeGone, n.queued = nil, false, true
		return n.step(NodeUnset{Removed: true})
	})
	can("the node is not unset", unsetting, input(NodeUnset{}))
}
