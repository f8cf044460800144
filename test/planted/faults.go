package main

// fault is something that a build does wrong while faultVariable has its name.
type fault struct {
	name string
	// suites are tried in their order until a test fails.
	suites []suite
	// shortcuts plant it, unless it is a deletion guard that is off.
	shortcuts []shortcut
}

func (f fault) String() string { return f.name }

// shortcut makes a function return at once.
type shortcut struct{ pkg, function, result string }

// suite is some tests of a package, as a pattern of -run.
type suite struct{ pkg, tests string }

const (
	faultVariable = "PLANTED_FAULT"

	e2e         = "test/e2e"
	provisioner = "pkg/controllers/provisioner"
	guardTable  = "pkg/internal/guard"
)

var stories = suite{"test/duel", "^TestStories$"}

// otherFaults are those beside the deletion guards. Each begins with the cheapest test that is meant to catch it.
var otherFaults = []fault{
	{"NoRecord", []suite{{e2e, "^TestRecordOfABoundVolumeIsShownAsFinished$"}, stories}, []shortcut{
		{provisioner, "recordOperation", "provisioning.Recorded{}"},
		{provisioner, "recordChanges", "provisioning.Recorded{}"},
	}},
	{"CreateBesideDeletion", []suite{{e2e, "^TestNewClaimsKeepTheirDirectoriesAfterDeleteAndApply$/within"}, stories}, []shortcut{
		{provisioner, "mayUseDirectory", "true"},
	}},
	{"OrphanReplayed", []suite{{e2e, "^TestReplayDoesNotOverwriteTheFilesOfANewClaim$"}, stories}, []shortcut{
		{provisioner, "endOfOrphan", "nil"},
	}},
	{"ReboundBeforeRelease", []suite{{e2e, "^TestRebindWaitsForTheRelease$"}}, []shortcut{
		{"pkg/internal/rebind", "awaitsRelease", "false"},
	}},
	{"DeletionNotMarked", []suite{{e2e, "^TestDelayEndsWhileAnotherProcessRebinds$"}, stories}, []shortcut{
		{"pkg/controllers/deleter", "markDeletion", "nil"},
	}},
	{"ReboundToAnotherTenant", []suite{{e2e, "^TestVolumeIsNotGivenToANamespaceThatWasCreatedAgain$"}, stories}, []shortcut{
		{"pkg/internal/rebind", "ChecksNamespace", "false"},
	}},
	{"TakenVolumeSaved", []suite{{e2e, "^TestClaimsDoNotShareAVolumeWhenTheDriverCutsNames$"}, stories}, []shortcut{
		{provisioner, "refuseTakenVolume", "nil"},
	}},
}

// guardOff returns the fault that the guard of this name lets each volume pass.
func guardOff(name string) fault {
	return fault{name: name, suites: []suite{
		{e2e, "^TestGuardKeepsTheVolume$/^" + name + "$"},
		// Some states last only an instant on a real control plane.
		{"pkg/controllers/deleter", "."},
		{guardTable, "."},
		stories,
	}}
}

// additions are files that join a package, by its directory. They turn the guards off, whichever the table has. The
// conditions of package volume are rows of the table, and are also asked on their own.
var additions = map[string]string{
	guardTable: `package guard

import "os"

func init() {
	for i, g := range guards {
		switch os.Getenv("` + faultVariable + `") {
		case g.kind:
			guards[i].judge = func(*Facts) Verdict { return Verdict{} }
		case "` + listGuards + `":
			os.Stdout.WriteString(g.kind + "\n")
			if i == len(guards)-1 {
				os.Exit(0)
			}
		}
	}
}
`,
	"pkg/volume": `package volume

import (
	"os"

	corev1 "k8s.io/api/core/v1"
)

func init() {
	for i, check := range deletionChecks {
		if os.Getenv("` + faultVariable + `") == check.Type {
			deletionChecks[i].Passes = func(*corev1.PersistentVolume) bool { return true }
		}
	}
}
`,
}

// listGuards is the value of faultVariable with which the build prints the names of the guards.
const listGuards = "list"
