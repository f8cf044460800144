package remedy

import (
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
)

// UndeleteVolumes rescues the named volumes, or recreates their deleted PersistentVolumes. A late
// paste changes nothing for a volume that is in use. One whose PVC has been deleted since is
// reserved, which keeps too much.
//
// It never has --trust-namespace. The command asks for that itself, and says who could get the data.
func UndeleteVolumes(pvNames ...string) hint.Line {
	return hint.Spell(undelete).AddEach(" pv/%s", pvNames)
}

// UndeleteClaims rescues the volumes of the named PVCs. A late paste deletes nothing, but it can
// reserve a volume that was discarded on purpose.
func UndeleteClaims(namespace string, claims ...string) hint.Line {
	return hint.Spell(undelete).AddEach(" %s", claims).Add(" -n %s", namespace)
}

const undelete = hint.PluginName + " undelete"

// Rescue spells the commands that continue a run of undelete. Their arguments are names of PVCs,
// or have the form pv/NAME.
type Rescue struct {
	Namespace string
	// TrustNamespace repeats the consent that the user has already given.
	TrustNamespace bool
}

// Protect runs undelete for further PVCs. A late paste is like that of UndeleteClaims.
func (r Rescue) Protect(arguments []string) hint.Line {
	return r.withConsent(r.command(arguments))
}

// ReserveNow reserves volumes although pods still use them. A late paste changes nothing for a PVC
// that isn't deleted.
func (r Rescue) ReserveNow(arguments []string) hint.Line {
	return r.withConsent(r.command(arguments).Add(" --reserve-now"))
}

// AsClaim gives a volume a PVC of its own. A late paste is refused if the volume is in use.
func (r Rescue) AsClaim(pvName, claim string) hint.Line {
	return r.withConsent(r.command([]string{"pv/" + pvName}).Add(" --as-claim %s", claim))
}

// UIDLength is how many characters of a UID Restart prints, and the least that --if-uid accepts.
const UIDLength = 8

// Restart replaces the PVCs that have these UIDs, and restarts their pods. It is the only command
// that deletes anything. A late paste, or one in another cluster, finds other UIDs and writes nothing.
func (r Rescue) Restart(arguments []string, claims []types.UID) hint.Line {
	prefixes := make([]string, len(claims))
	for i, uid := range claims {
		prefixes[i] = fmt.Sprintf("%.*s", UIDLength, uid)
	}
	return r.withConsent(r.command(arguments).AddValue(" --restart --if-uid=", strings.Join(prefixes, ",")))
}

func (r Rescue) command(arguments []string) hint.Line {
	line := hint.Spell(undelete+" -n %s", r.Namespace)
	for _, argument := range arguments {
		if pvName, isVolume := strings.CutPrefix(argument, "pv/"); isVolume {
			line = line.Add(" pv/%s", pvName)
		} else {
			line = line.Add(" %s", argument)
		}
	}
	return line
}

func (r Rescue) withConsent(line hint.Line) hint.Line {
	if r.TrustNamespace {
		return line.Add(" --trust-namespace")
	}
	return line
}

// Forget returns the instructions for ending an operation, with their commands already marked.
// Leases are reused, so a late paste that named one would end another PVC's operation, and leak its
// volume. The user has to look the name up, and the command fails with the placeholder.
func Forget() string {
	return "Leases are reused, so right before that, look up the volume's LEASE and NAMESPACE with " +
		hint.Plugin("operations") + ". Then run: " + hint.Plugin("operations forget LEASE -n NAMESPACE")
}
