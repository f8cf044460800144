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
	side     string
	delivery delivery
	// strike gets the sender of the request, or the sidecar at a point between two steps.
	strike func(*process)
}

const (
	none = "none"
	// lag is longer than several steps of a story.
	lag = 10 * time.Second
)

var faults = map[string]fault{
	none:                 {},
	"kill":               {strike: (*process).restart},
	"sigterm":            {strike: (*process).terminate},
	"failover":           {strike: failOver},
	"stale-restart":      {strike: restartStale},
	"fail":               {side: "before-", delivery: failed},
	"lose-response":      {side: "after-", delivery: responseLost},
	"late":               {side: "before-", delivery: doneLate},
	"kill-late":          {side: "before-", delivery: doneLate, strike: (*process).restart},
	"freeze-pvs":         {strike: pvs.freeze},
	"freeze-pvcs":        {strike: pvcs.freeze},
	"freeze-classes":     {strike: classes.freeze},
	"freeze-attachments": {strike: attachments.freeze},
	"relist":             {strike: relist},
	"binder-lags":        {strike: func(p *process) { p.w.binderResumes = time.Now().Add(lag) }},
}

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
func (k kind[T]) freeze(p *process) { p.sidecar().frozen[string(k)] = p.w.repaired }

func (p *process) delayWatches() {
	thawed := make(chan struct{})
	for resource := range shortNames {
		p.frozen[resource] = thawed
	}
	p.w.after(lag, func() { close(thawed) })
}

// relist makes the caches skip all states in between.
func relist(p *process) {
	p = p.sidecar()
	p.delayWatches()
	for resource := range shortNames {
		p.expired[resource] = true
	}
}

// restartStale gives the next process an API server whose cache is from before the current step.
func restartStale(p *process) {
	version := p.w.versionBeforeStep
	p.sidecar().restartAnd(func(next *process) {
		next.cachedVersion = version
		next.delayWatches()
	})
}
