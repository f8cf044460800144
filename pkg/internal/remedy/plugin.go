package remedy

import (
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
)

// UndeleteVolumes rescues the named volumes, or recreates their deleted PersistentVolumes. A late
// paste changes nothing for a volume that is in use. One whose PVC has been deleted since is
// reserved, which keeps too much.
//
// It never has --trust-namespace. The command asks for that itself, and says who could get the data.
func UndeleteVolumes(pvNames ...string) string {
	return undelete + "pv/" + strings.Join(pvNames, " pv/")
}

// UndeleteClaims rescues the volumes of the named PVCs. A late paste deletes nothing, but it can
// reserve a volume that was discarded on purpose.
func UndeleteClaims(namespace string, claims ...string) string {
	return undelete + strings.Join(claims, " ") + " -n " + namespace
}

const undelete = hint.PluginName + " undelete "

// Rescue spells the commands that continue a run of undelete. Their arguments are names of PVCs,
// or have the form pv/NAME.
type Rescue struct {
	Namespace string
	// TrustNamespace repeats the consent that the user has already given.
	TrustNamespace bool
}

// Protect runs undelete for further PVCs. A late paste is like that of UndeleteClaims.
func (r Rescue) Protect(arguments []string) string { return r.command(arguments) }

// ReserveNow reserves volumes although pods still use them. A late paste changes nothing for a PVC
// that isn't deleted.
func (r Rescue) ReserveNow(arguments []string) string { return r.command(arguments, "--reserve-now") }

// AsClaim gives a volume a PVC of its own. A late paste is refused if the volume is in use.
func (r Rescue) AsClaim(pvName, claim string) string {
	return r.command([]string{"pv/" + pvName}, "--as-claim", claim)
}

// UIDLength is how many characters of a UID Restart prints, and the least that --if-uid accepts.
const UIDLength = 8

// Restart replaces the PVCs that have these UIDs, and restarts their pods. It is the only command
// that deletes anything. A late paste, or one in another cluster, finds other UIDs and writes nothing.
func (r Rescue) Restart(arguments []string, claims []types.UID) string {
	prefixes := make([]string, len(claims))
	for i, uid := range claims {
		prefixes[i] = fmt.Sprintf("%.*s", UIDLength, uid)
	}
	return r.command(arguments, "--restart", "--if-uid="+strings.Join(prefixes, ","))
}

func (r Rescue) command(arguments []string, flags ...string) string {
	if r.TrustNamespace {
		flags = append(flags, "--trust-namespace")
	}
	return undelete + "-n " + r.Namespace + " " + strings.Join(slices.Concat(arguments, flags), " ")
}

// Forget returns the instructions for ending an operation, with their commands already marked.
// Leases are reused, so a late paste that named one would end another PVC's operation, and leak its
// volume. The user has to look the name up, and the command fails with the placeholder.
func Forget() string {
	return "Leases are reused, so right before that, look up the volume's LEASE and NAMESPACE with " +
		hint.Plugin("operations") + ". Then run: " + hint.Plugin("operations forget LEASE -n NAMESPACE")
}
