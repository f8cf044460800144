package sweep

import (
	"time"
)

// delivery is what becomes of the request at whose point a fault strikes.
type delivery int

const (
	delivered delivery = iota
	failed
	responseLost
	doneLate
)

type fault struct {
	// side is the prefix of the points at which the fault makes sense.
	side string
	// watch is set if the fault makes sense only in the families that depend on that watch.
	watch    string
	delivery delivery
	// strike gets the sender of the request, or the sidecar at a point between two steps.
	strike func(*process)
	// effect must show in at least one case of the full sweep, or the fault tests nothing.
	effect effect
}

// effect is something that a sidecar has really met because of a fault.
type effect int

const (
	requestFailed effect = iota + 1
	otherProcessWorked
	oldListServed
	changeWithheld
	watchExpired
	bindingDelayed
)

// noteEffect is called wherever an effect arises, whatever the fault of the case is.
func (w *world) noteEffect(e effect) {
	if w.result.Reached && e == w.fault.effect {
		w.result.FaultMattered = true
	}
}

const (
	none = "none"
	// lag is longer than several steps of a story.
	lag = 10 * time.Second
)

var faults = map[string]fault{
	none:                 {},
	"kill":               {strike: (*process).restart, effect: otherProcessWorked},
	"sigterm":            {strike: (*process).terminate, effect: otherProcessWorked},
	"failover":           {strike: failOver, effect: otherProcessWorked},
	"stale-restart":      {strike: restartStale, effect: oldListServed},
	"fail":               {side: "before-", delivery: failed, effect: requestFailed},
	"lose-response":      {side: "after-", delivery: responseLost, effect: requestFailed},
	"late":               {side: "before-", delivery: doneLate, effect: requestFailed},
	"kill-late":          {side: "before-", delivery: doneLate, strike: (*process).restart, effect: otherProcessWorked},
	"freeze-pvs":         pvs.freeze(),
	"freeze-pvcs":        pvcs.freeze(),
	"freeze-classes":     classes.freeze(),
	"freeze-attachments": attachments.freeze(),
	"freeze-capacities":  capacities.freeze(),
	"freeze-nodes":       nodes.freeze(),
	"freeze-csinodes":    csiNodes.freeze(),
	"relist":             {strike: relist, effect: watchExpired},
	"binder-lags":        {watch: string(pvcs), strike: delayBinder, effect: bindingDelayed},
}

func delayBinder(p *process) { p.w.binderResumes = time.Now().Add(lag) }

// sidecar returns the process itself, unless it is a command.
func (p *process) sidecar() *process {
	if p.pod == pluginPod {
		return p.w.sidecar()
	}
	return p
}

// failOver leaves the work to the standby. A node has none, so its sidecar is away for a while.
func failOver(p *process) {
	p = p.sidecar()
	if p.w.story.onNodes && !p.dead {
		p.w.after(3*lag, func() { p.w.startSidecar(p.pod) })
	}
	p.kill()
}

// freeze stops a watch for the rest of the story.
func (k kind[T]) freeze() fault {
	return fault{
		watch:  string(k),
		strike: func(p *process) { p.sidecar().stall(string(k), p.w.repaired) },
		effect: changeWithheld,
	}
}

func (p *process) delayWatches() {
	thawed := make(chan struct{})
	for resource := range shortNames {
		p.stall(resource, thawed)
	}
	p.w.after(lag, func() { close(thawed) })
}

// relist makes the caches skip all states in between.
func relist(p *process) {
	p = p.sidecar()
	p.delayWatches()
	for _, s := range p.stalls {
		s.expired = true
	}
}

// restartStale gives the next process an API server whose cache is from before the current step.
func restartStale(p *process) {
	version := p.w.versionBeforeStep
	p.sidecar().restartAnd(func(next *process) {
		next.cachedVersion = version
		next.delayWatches()
		p.w.after(lag, func() { next.cachedVersion = 0 })
	})
}
