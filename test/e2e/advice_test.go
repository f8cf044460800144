package e2e

import (
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

// advice is one command that changes a PV, a PVC or a Lease, and the trouble that it is for.
type advice struct {
	// functions are those of package remedy that spell the command, and print returns it from the
	// program's real output.
	functions []string
	print     func(*incident) string
	// page and begins find the command in the manual instead. begins is a pattern.
	page, begins string

	trouble trouble
	// fillIn replaces the placeholders when the command is pasted. It is nil for those of incident.ws.
	fillIn func(in *incident, command string) string
}

// allAdvice has every such command of the sidecar, the plugin and the manual.
var allAdvice = map[string]advice{
	"Retain, in an event": {
		functions: []string{"Retain"},
		print:     claimEvent(`kubectl patch pv`),
		trouble:   unprotectedPV,
	},
	"Retain, in the manual": {
		page:    "troubleshooting.md",
		begins:  "kubectl patch pv VOLUME",
		trouble: unprotectedPV,
	},
	"Retain, before a rollback": {
		page:    migrationPage,
		begins:  rollbackPipeline,
		trouble: imminentRollback,
	},

	"Delete, after a rescue": {
		page:    "deletion.md",
		begins:  `state=\$\((?s:.*?)\nfi`,
		trouble: retainedAfterRescue,
	},

	"the patch for a renamed PVC": {
		functions: []string{"Bind"},
		print:     volumeEvent(`kubectl patch pv`),
		trouble:   renamedClaim,
	},
	"the patch for another namespace": {
		functions: []string{"Bind"},
		print:     output("explain pv/VOLUME", `kubectl patch pv`),
		trouble:   movedClaim,
	},
	"the script in the JSON of explain": {
		functions: []string{"ClaimInScript", "CreateClaim"},
		print:     (*incident).undoScript,
		trouble:   deletedClaim,
	},
	"the patch of the manual": {
		page:    "reference/undelete.md",
		begins:  "kubectl patch pv",
		trouble: deletedClaim,
	},
	"the patch for a removed claimRef": {
		functions: []string{"RestoreClaimRef"},
		print:     output("deleted -n NAMESPACE", `kubectl patch pv VOLUME`),
		trouble:   removedClaimRef,
	},

	"excluding one of several volumes": {
		functions: []string{"ExcludeVolume"},
		print:     claimEvent(`kubectl annotate --overwrite pv`),
		trouble:   severalVolumes,
	},
	"a new volume for a PVC that doesn't fit": {
		functions: []string{"RequestNewVolume"},
		print:     claimEvent(`kubectl annotate --overwrite -n`),
		trouble:   misfitClaim,
	},
	"removing Velero's label": {
		functions: []string{"RemoveRestoreLabel"},
		print:     claimEvent(`kubectl label`),
		trouble:   restoredClaim,
	},

	"a retry for a PVC": {
		functions: []string{"RetryProvisioning"},
		print:     output("explain -n NAMESPACE CLAIM", `kubectl annotate pvc`),
		trouble:   failedProvisioning,
	},
	"a retry for a PVC, in the manual": {
		page:    "troubleshooting.md",
		begins:  "kubectl annotate pvc",
		trouble: failedProvisioning,
	},
	"a retry for a PV": {
		functions: []string{"RetryDeletion"},
		print:     output("explain pv/VOLUME", `kubectl annotate pv`),
		trouble:   failedDeletion,
	},

	"erasing a shielded volume": {
		functions: []string{"EraseShielded"},
		print:     output("explain pv/VOLUME", removesShield),
		trouble:   heldByShield,
	},
	"removing the shield of a bound PV": {
		functions: []string{"RemoveStaleShield"},
		print:     output("status --driver=DRIVER", removesShield),
		trouble:   shieldOnBoundPV,
	},
	"removing the shield of a PV with Retain": {
		functions: []string{"RemoveStaleShield"},
		print:     output("explain pv/VOLUME", removesShield),
		trouble:   shieldOnRetainedPV,
	},

	"the manifest that undelete prints": {
		functions: []string{"CreateVolume"},
		print:     (*incident).printedManifestCommand,
		trouble:   missingPV,
	},
	"the recipe for a missing PV": {
		page:    "troubleshooting.md",
		begins:  `kubectl create -f pv.yaml`,
		trouble: missingPV,
	},

	"undelete for a volume, in an event": {
		functions: []string{"UndeleteVolumes"},
		print:     volumeEvent(`kubectl csi-provisioner undelete`),
		trouble:   deletedClaim,
	},
	"undelete for all deleted PVs": {
		functions: []string{"UndeleteVolumes"},
		print:     output("status --driver=DRIVER", `kubectl csi-provisioner undelete`),
		trouble:   deletedBoundPV,
	},
	"undelete for a PV, in the manual": {
		page:    "troubleshooting.md",
		begins:  "kubectl csi-provisioner undelete pv/",
		trouble: deletedBoundPV,
	},
	"undelete for a PVC": {
		functions: []string{"UndeleteClaims"},
		print:     output("deleted -n NAMESPACE", `kubectl csi-provisioner undelete`),
		trouble:   deletedClaim,
	},
	"undelete for a PVC, in the manual": {
		page:    "deletion.md",
		begins:  "kubectl csi-provisioner undelete CLAIM -n NAMESPACE",
		trouble: deletedClaim,
	},
	"undelete for a PVC, in the README": {
		page:    readmePage,
		begins:  "kubectl csi-provisioner undelete uploads",
		trouble: deletedClaim,
		fillIn:  (*incident).replaceExampleNames,
	},
	"undelete for a PVC, in the quickstart": {
		page:    "quickstart.md",
		begins:  "kubectl csi-provisioner undelete data",
		trouble: deletedClaim,
		fillIn:  (*incident).replaceExampleNames,
	},
	"undelete for a namespace": {
		page:    "deletion.md",
		begins:  "kubectl csi-provisioner undelete --all",
		trouble: deletedClaim,
	},
	"undelete for an overlooked PVC": {
		functions: []string{"Rescue.Protect"},
		print:     output("undelete -n NAMESPACE other", `kubectl csi-provisioner undelete -n \S+ data`),
		trouble:   overlookedClaim,
	},
	"--reserve-now": {
		functions: []string{"Rescue.ReserveNow"},
		print:     output("undelete -n NAMESPACE CLAIM --trust-namespace", `kubectl .* --reserve-now`),
		trouble:   terminatingNamespace,
	},
	"--restart": {
		functions: []string{"Rescue.Restart"},
		print:     output("undelete -n NAMESPACE CLAIM", `kubectl .* --restart`),
		trouble:   recreatedClaim,
	},
	"--as-claim": {
		functions: []string{"Rescue.AsClaim"},
		print:     output("undelete -n NAMESPACE CLAIM", `kubectl .* --as-claim`),
		trouble:   enlargedClaim,
	},
	"--as-claim, in the manual": {
		page:    "deletion.md",
		begins:  "kubectl csi-provisioner undelete .* --as-claim NAME",
		trouble: enlargedClaim,
	},
	"--as-claim with the old name": {
		page:    "deletion.md",
		begins:  "kubectl csi-provisioner undelete [^`\n]* --as-claim CLAIM",
		trouble: deletedClaim,
	},

	"forgetting an operation": {
		functions: []string{"Forget"},
		print:     (*incident).forgetInEvent,
		trouble:   stuckOperation,
		fillIn:    (*incident).lookUpLease,
	},
	"forgetting an operation, in the manual": {
		page:    "crash-safety.md",
		begins:  "kubectl csi-provisioner operations forget",
		trouble: stuckOperation,
		fillIn:  (*incident).lookUpLease,
	},
	"deleting the Leases after a rollback": {
		page:    migrationPage,
		begins:  "kubectl delete leases",
		trouble: leftoverLeases,
	},
	"deleting the Leases of an uninstalled driver": {
		page:    "install.md",
		begins:  "kubectl delete leases",
		trouble: leftoverLeases,
	},
}

// rollbackPipeline is the first step of a rollback.
const rollbackPipeline = "kubectl csi-provisioner deleted -A --driver (?:.*\\|\n)*"

// begin brings the trouble about, and returns a function that pastes the command that the user gets for it.
func (a advice) begin(t *testing.T) (in *incident, paste func() (code int)) {
	t.Helper()
	if a.trouble.isClusterWide {
		in = newIncidentIn(t, cluster.StartForTest(t, cluster.Options{}), a.trouble.flags)
	} else {
		in = newIncident(t, a.trouble.flags...)
	}
	a.trouble.cause(in)

	var command string
	if a.print != nil {
		command = a.print(in)
	} else {
		command = manual.Command(t, a.page, a.begins, nil)
	}
	return in, func() int {
		filledIn := command
		if a.fillIn != nil {
			filledIn = a.fillIn(in, command)
		}
		code, _ := in.ws.Try(in.ws.Values.FillIn(filledIn))
		return code
	}
}

func TestAdviceIsSafeToPaste(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it brings about two troubles for each command")
	for name, a := range allAdvice {
		t.Run(name+"/at once, and twice", func(t *testing.T) {
			t.Parallel()
			in, paste := a.begin(t)
			if code := paste(); code != a.trouble.exitCode {
				t.Fatalf("exit code %d, want %d", code, a.trouble.exitCode)
			}
			a.trouble.wantCured(in)

			paste()
			a.trouble.settle(in)
			a.trouble.wantCured(in)
		})

		t.Run(name+"/late", func(t *testing.T) {
			t.Parallel()
			in, paste := a.begin(t)
			wantUnharmed := a.trouble.cureOtherwise(in)

			paste()
			a.trouble.settle(in)
			wantUnharmed()
		})
	}
}
