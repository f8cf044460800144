package deleted

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// request is an argument of undelete, together with the flags. It asks for one volume, either by
// the name of its PV or by the name of its claim. This file finds the volume that is meant.
type request struct {
	query.Object
	// asClaim is the name of the claim to create for the volume, or "".
	asClaim        string
	trustNamespace bool
	reserveNow     bool
	restart        bool
	// all is set for the requests of --all, which can also be about healthy claims.
	all bool
}

// argument returns the request as it is written on a command line.
func (r request) argument() string { return cmp.Or(r.Claim, "pv/"+r.PV) }

// relatedVolumes returns all volumes of the claim name that the request is about.
func (s *clusterState) relatedVolumes(r request) []*volume {
	if r.PV == "" {
		return s.volumesOfClaimName(r.Namespace, r.Claim)
	}
	if v := s.volumeByName(r.PV); v != nil {
		return s.volumesOfClaimName(v.claimKey.Namespace, v.claimKey.Name)
	}
	return nil
}

// choose returns the volume that the request means. It never chooses among several, because the
// newest may be an empty replacement.
func (s *clusterState) choose(r request) (*volume, error) {
	if r.PV != "" {
		if v := s.volumeByName(r.PV); v != nil {
			return v, nil
		}
		return nil, errors.New("the PersistentVolume is gone, or does not belong to a PVC in this namespace. " +
			"Run deleted to see what is left")
	}

	related := s.relatedVolumes(r)
	eligible := without(related, func(v *volume) bool { return s.isMigrationLeftover(v, r) })
	candidates := lists.Filter(eligible, (*volume).lacksClaim)
	if earlier := s.chosenEarlier(r, candidates); earlier != nil {
		return earlier, nil
	}

	switch {
	case len(candidates) == 1:
		return candidates[0], nil
	case len(candidates) > 1:
		return nil, ambiguousNameError(candidates)
	case len(eligible) > 0:
		// The volume is in use, and checkVolume says why that is refused.
		return eligible[0], nil
	case len(related) > 0:
		return nil, errors.New("only the volumes below are left. Choose one, and run the command again with pv/VOLUME")
	case s.hasPV(r.Claim):
		return nil, fmt.Errorf("this is the name of a PersistentVolume: write pv/%s", r.Claim)
	}
	return nil, s.noVolumeError(r)
}

// chosenEarlier returns the volume that an earlier run of the same request chose, or nil. A repeated
// run must not choose among the remaining candidates, which can include the empty volume that the
// application had in the meantime.
func (s *clusterState) chosenEarlier(r request, candidates []*volume) *volume {
	volumes := s.byClaim[types.NamespacedName{Namespace: r.Namespace, Name: cmp.Or(r.asClaim, r.Claim)}]
	for _, v := range volumes {
		if r.asClaim == "" && s.newPlan(v, r).ongoingRestart() != nil {
			return v
		}
	}

	for _, v := range volumes {
		if v.isRescued() && r.asClaim == "" {
			return v
		}
		if v.isRescued() && len(candidates) > 0 {
			// The receipt may be from an earlier accident, and must not make this run succeed.
			continue
		}
		if earlier := v.receipt(); earlier.From == r.Claim && earlier.To != "" {
			return v
		}
	}
	return nil
}

// isMigrationLeftover reports whether a migration to CSI has probably left the volume behind. A
// claim's name doesn't select such a volume, but pv/VOLUME still does.
func (s *clusterState) isMigrationLeftover(v *volume, r request) bool {
	if !v.driver.notCSI || v.state != released {
		return false
	}
	if r.all && s.claims[v.claimKey] != nil {
		// --all skips the volume as long as any claim has its name.
		return true
	}

	hasNewerCSIVolume := slices.ContainsFunc(s.byClaim[v.claimKey], func(other *volume) bool {
		return !other.driver.notCSI && !waits.CreatedAt(other.pv).Before(waits.CreatedAt(v.pv))
	})
	return hasNewerCSIVolume
}

// noVolumeError returns the error for a claim name that no PV refers to.
func (s *clusterState) noVolumeError(r request) error {
	claim := s.claims[types.NamespacedName{Namespace: r.Namespace, Name: r.Claim}]
	if s.lacksPV(claim) {
		return errors.New("its PersistentVolume is missing. " + ifRecreatedEarlier)
	}
	for _, pv := range s.pvs {
		if claim != nil && pv.Name == claim.Spec.VolumeName && pv.Spec.ClaimRef != nil {
			return fmt.Errorf("its PersistentVolume %s now belongs to PVC %s. "+
				"Ask an administrator whether it still has your data", pv.Name, deleteguard.ClaimOf(pv))
		}
	}
	return fmt.Errorf("no volume of this PVC is left in namespace %s. If both names are correct, %s",
		r.Namespace, s.noVolumeText())
}

// ambiguousNameError has the volumes among which the user must choose.
type ambiguousNameError []*volume

func (e ambiguousNameError) Error() string {
	return fmt.Sprintf("%d volumes have had this name, and the newest may be an empty replacement. "+
		"Choose one, and run the command again with pv/VOLUME instead of the name", len(e))
}

// conflicts returns an error for each request that competes with another for a claim name or a volume.
func (s *clusterState) conflicts(requests []request) map[request]error {
	var plans []plan
	for _, r := range requests {
		// The error of decide is reported when the request is served.
		if p, _ := s.decide(r); p.volume != nil {
			plans = append(plans, p)
		}
	}

	byTarget := map[types.NamespacedName][]plan{}
	byVolume := map[*volume][]plan{}
	for _, p := range plans {
		byTarget[p.target] = append(byTarget[p.target], p)
		byVolume[p.volume] = append(byVolume[p.volume], p)
	}

	found := map[request]error{}
	for _, p := range plans {
		for _, other := range slices.Concat(byTarget[p.target], byVolume[p.volume]) {
			switch {
			case p.volume != other.volume:
				found[p.request] = fmt.Errorf("%s and %s are two volumes of one PVC: name only one of them",
					p.request.argument(), other.request.argument())
			case p.target != other.target:
				found[p.request] = fmt.Errorf("%s and %s are the same volume: name only one of them",
					p.request.argument(), other.request.argument())
			}
		}
	}
	return found
}
