package deleted

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// request asks for one volume, by its own name or by the name of its claim.
type request struct {
	query.Object
	asClaim                             string
	trustNamespace, reserveNow, restart bool
	// all is set for the requests of --all, which also meets healthy claims.
	all bool
}

// argument returns how a command line names the volume.
func (r request) argument() string { return cmp.Or(r.Claim, "pv/"+r.PV) }

// dataIsGone ends a message that says that no volume was found.
const dataIsGone = "the data is gone, unless you have a backup or the storage system has kept it"

// namesakes returns the volumes that have the name in their claimRef, or had it until --as-claim renamed them.
func (s *snapshot) namesakes(namespace, claim string) []*volume {
	return s.volumes(func(v *volume) bool {
		return v.claim.Namespace == namespace && (v.claim.Name == claim || v.formerName() == claim)
	})
}

// named returns the volume of the PersistentVolume with that name, or nil.
func (s *snapshot) named(pvName string) *volume {
	return cmp.Or(s.volumes(func(v *volume) bool { return v.pv.Name == pvName })...)
}

// related returns all volumes of the claim name that the request is about.
func (s *snapshot) related(r request) []*volume {
	if r.PV == "" {
		return s.namesakes(r.Namespace, r.Claim)
	}
	if v := s.named(r.PV); v != nil {
		return s.namesakes(v.claim.Namespace, v.claim.Name)
	}
	return nil
}

// choose returns the volume that is meant. It never chooses among several, because the newest may be an empty replacement.
func (s *snapshot) choose(r request) (*volume, error) {
	if r.PV != "" {
		if v := s.named(r.PV); v != nil {
			return v, nil
		}
		return nil, errors.New("the PersistentVolume is gone, or does not belong to a PVC in this namespace. Run deleted to see what is left")
	}
	all := slices.DeleteFunc(s.related(r), func(v *volume) bool { return s.isPassedOver(v, r) })
	candidates := slices.DeleteFunc(slices.Clone(all), func(v *volume) bool { return v.state == inUse })
	switch earlier := s.chosenEarlier(r, len(candidates) > 0); {
	case earlier != nil:
		return earlier, nil
	case len(candidates) == 1:
		return candidates[0], nil
	case len(candidates) > 1:
		return nil, severalError(candidates)
	case len(all) > 0: // The plan says why that one is refused.
		return all[0], nil
	case len(s.related(r)) > 0:
		return nil, errors.New("only the volumes below are left. Choose one, and run the command again with pv/VOLUME")
	case slices.ContainsFunc(s.pvs, func(pv *corev1.PersistentVolume) bool { return pv.Name == r.Claim }):
		return nil, fmt.Errorf("this is the name of a PersistentVolume: write pv/%s", r.Claim)
	}
	return nil, s.whyNoVolume(r)
}

// whyNoVolume returns the error for a claim name that no PersistentVolume refers to.
func (s *snapshot) whyNoVolume(r request) error {
	claim := s.claims[types.NamespacedName{Namespace: r.Namespace, Name: r.Claim}]
	if s.lacksPV(claim) {
		return errors.New("its PersistentVolume is missing. " + ifRecreatedEarlier)
	}
	for _, pv := range s.pvs {
		if claim != nil && pv.Name == claim.Spec.VolumeName && pv.Spec.ClaimRef != nil {
			return fmt.Errorf("its PersistentVolume %s now belongs to PVC %s. Ask an administrator whether it still has your data", pv.Name, guard.ClaimOf(pv))
		}
	}
	return fmt.Errorf("no volume of this PVC is left in namespace %s. If both names are correct, %s", r.Namespace, s.noVolumeLeft())
}

// isPassedOver reports whether a claim's name does not stand for the volume, because a migration to CSI has probably left
// it behind. It can still be requested as pv/VOLUME.
func (s *snapshot) isPassedOver(v *volume, r request) bool {
	if !v.driver.notCSI || v.state != released {
		return false
	}
	isSuccessor := func(other *volume) bool {
		return !other.driver.notCSI && !waits.CreatedAt(other.pv).Before(waits.CreatedAt(v.pv))
	}
	return (r.all && s.claims[v.claim] != nil) || slices.ContainsFunc(s.byClaim[v.claim], isSuccessor)
}

// endangered returns the volumes of the requested name that need Retain before their pods stop or
// before a repair, and that it does not harm.
func (s *snapshot) endangered(r request) []*volume {
	needsRetain := func(v *volume) bool {
		isAtRisk := s.isEndangered(v) || r.recreates(v)
		return isAtRisk && !guard.Retains(v.pv) && !s.isReverted(v)
	}
	return slices.DeleteFunc(filter(s.related(r), needsRetain), (*volume).mustStayUnchanged)
}

// chosenEarlier returns the volume that an earlier run of the same request chose, or nil. A repeated run must not take
// the one that is left over, such as the empty volume that the application had in the meantime.
func (s *snapshot) chosenEarlier(r request, othersWait bool) *volume {
	namesakes := s.byClaim[types.NamespacedName{Namespace: r.Namespace, Name: cmp.Or(r.asClaim, r.Claim)}]
	for _, v := range namesakes {
		if r.asClaim == "" && s.situate(v, r).begun() != nil {
			return v
		}
	}
	for _, v := range namesakes {
		done, finished := v.receipt(), v.isRescued()
		switch {
		case finished && r.asClaim == "":
			return v
		case finished && othersWait: // The receipt may be from an earlier accident, and must not turn this one into a success.
		case done.From == r.Claim && done.To != "":
			return v
		}
	}
	return nil
}

// severalError has the volumes among which the user must choose.
type severalError []*volume

func (e severalError) Error() string {
	return fmt.Sprintf("%d volumes have had this name, and the newest may be an empty replacement. "+
		"Choose one, and run the command again with pv/VOLUME instead of the name", len(e))
}

// conflicts returns an error for each request that competes with another one for a claim name or a volume.
func (s *snapshot) conflicts(requests []request) map[request]error {
	var plans []plan
	for _, r := range requests {
		if p, _ := s.decide(r); p.volume != nil { // Any other refusal is reported when the request is served.
			plans = append(plans, p)
		}
	}
	found := map[request]error{}
	for _, p := range plans {
		for _, other := range plans {
			switch {
			case p.target == other.target && p.volume != other.volume:
				found[p.request] = fmt.Errorf("%s and %s are two volumes of one PVC: name only one of them", p.request.argument(), other.request.argument())
			case p.target != other.target && p.volume == other.volume:
				found[p.request] = fmt.Errorf("%s and %s are the same volume: name only one of them", p.request.argument(), other.request.argument())
			}
		}
	}
	return found
}
