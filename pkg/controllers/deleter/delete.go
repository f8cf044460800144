package deleter

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
)

// announce tells the other workers what this one is about to do, before it looks at what they do. So of two that meet,
// at least one sees the other: no directory is created while it is deleted, and no two volumes leave one to each other.
// withdraw takes back what has not happened.
func (c *Controller) announce(pv *corev1.PersistentVolume, cached judgement) (withdraw func()) {
	if cached.Action == guard.Delete {
		c.deletions.Begin(pv.UID, cached.facts.Volume)
		return func() { c.deletions.End(pv.UID, false, nil) }
	}
	c.states.update(pv.UID, pv.Name, func(s *state) { s.volume = volumeLeft })
	return func() {
		c.states.update(pv.UID, pv.Name, func(s *state) {
			if s.object != finalizerRemoved {
				s.volume = volumeExists
			}
		})
	}
}

// deleteVolume calls the driver.
func (c *Controller) deleteVolume(ctx context.Context, call *call) error {
	err := c.driver.DeleteVolume(c.withMigrated(ctx, call.Migrated()), call.Request(call.secrets))
	sent := deletions.WasSent(err)
	c.deletions.End(call.PV.UID, sent, err)
	if sent {
		loop.ObserveCall(ctx, err)
	}
	switch {
	case err == nil:
		c.warnOfMissingSecret(ctx, call)
	case sent && call.Note != "": // The missing secret is the likely cause.
		return fmt.Errorf("%w (%s)", err, call.Note)
	}
	return err
}
