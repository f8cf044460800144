package sweep

import (
	"cmp"
	"context"
	"flag"
	"os"
	"regexp"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/go-logr/logr"
	gocmp "github.com/google/go-cmp/cmp"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/klog/v2"
)

var (
	oneIn   = flag.Uint64("sweep.one-in", 0, "Play one in this many single cases, and their pairs. 1 is the full sweep.")
	pattern = flag.String("sweep.match", "", "Play all singles and all pairs whose name matches this regular expression.")
	replay  = flag.String("sweep.case", "", "Play the case of this name, and print its trace.")
)

func TestMain(m *testing.M) {
	// The default handlers share a rate limit, whose clock would jump back with each case.
	utilruntime.ErrorHandlers = nil
	klog.SetLogger(logr.Discard())
	os.Exit(m.Run())
}

// TestKnownWindows plays cases that each depend on one safeguard of the sidecar.
func TestKnownWindows(t *testing.T) {
	for safeguard, name := range map[string]string{
		"OlderBoundByHand":                 "older-directory-outage/step.2/none/bind-by-hand",
		"RecordSurvivesKill":               "create/after-CreateVolume.1/kill/delete-pvc",
		"OlderAtSIGTERM":                   "older-directory/step.2/sigterm/none",
		"OlderRereadsPVC":                  "older-disk/before-CreateVolume.2/freeze-pvcs/delete-pvc",
		"OlderAsksCacheAgain":              "older-directory-outage/after-get-pvc.1/none/delete-pvc",
		"HandleBeingDeleted":               "reapply-handle/step.2/none/none",
		"CachesHaveLastWord":               "delay/after-patch-pv.1/none/retain",
		"CacheShowsMark":                   "delay/step.2/freeze-pvs/import",
		"AvailablePVReported":              "retain-to-delete-and-remove/step.1/none/clear-claimref",
		"RecreationBesideABoundPVReported": "reapply-handle/before-delete-pv.1/none/clear-claimref",
		"RecreationReported":               "reapply-handle/after-DeleteVolume.1/binder-lags/recreate-pvc",
		"VanishedPVReported":               "retain-to-delete-and-remove/step.1/none/none",

		"PVIsRead":            "attached/step.2/freeze-pvs/retain",
		"ClassIsRead":         "delete/step.1/freeze-classes/lengthen-delay",
		"AttachmentHolds":     "attached/step.1/none/none",
		"CacheShowsRemoval":   "delete/step.1/freeze-pvcs/ask-by-name",
		"NamingPVCHolds":      "delete/step.1/none/ask-by-name",
		"ClaimRefHolds":       "reserved-by-hand/step.1/binder-lags/none",
		"OwnPVCIsRead":        "saved-pvc-returns/step.1/freeze-pvcs/none",
		"NFSVolumeHolds":      "delay-mounted-by-hand/step.1/none/none",
		"HungDeletionHolds":   "reapply-during-hang/step.1/none/none",
		"Rebinds":             "rebind/step.1/none/none",
		"OrphanIsDeleted":     "orphan/step.1/none/none",
		"OwnClaimIsBound":     "undelete-as-claim/step.1/none/none",
		"AttachedTwinStays":   "directory-in-turn/step.1/none/attach",
		"FailedCallIsRetried": "create/before-CreateVolume.1/fail/none",
		"OlderPVRejected":     "older-invalid-pv/step.1/none/none",
		"AccessPointKept":     "older-access-point/step.1/none/none",

		"DelayShields":           "delay/step.2/none/roll-back",
		"RebindingKeepsShield":   "rebind/step.2/none/run-both",
		"StaleShieldGoes":        "rebind/step.1/none/none",
		"SecondShieldGoes":       "delay-after-failure/step.1/none/none",
		"SecondShieldLacksProof": "delay-after-failure/step.2/none/roll-back",
		"OldMarkWithholdsProof":  "delay-after-failure/step.1/none/repoint-claimref",

		"KeylessLeftOut":         "capacity-keyless/step.1/none/none",
		"KeylessIfOptional":      "capacity-keyless-optional/step.1/none/none",
		"RefusedClass":           "capacity-class-typo/step.1/none/none",
		"ReplacedClass":          "capacity-class-replaced/step.1/none/none",
		"FailingDriver":          "capacity-driver-fails/step.1/none/none",
		"ForegroundDeletion":     "capacity-relabel/step.2/none/delete-foreground",
		"DeletionBeforeResponse": "capacity-class-comes/after-create-capacity.1/none/delete-object",
		"ReplacedOwner":          "capacity-owner-replaced/step.1/none/none",
		"DuplicateObject":        "capacity-relabel/step.2/none/duplicate-object",
		"VolumeShows":            "capacity-nodes-volume/step.1/none/none",
		"ZoneGoes":               "capacity-zones/step.1/none/none",
		"PollFindsChange":        "capacity-space-changes/step.1/none/none",

		"CloneHoldsSource":     "copy-clone/step.1/none/none",
		"CloneHoldsVolume":     "copy-on-nodes-timeout/step.1/none/delete-all",
		"RestoreHoldsSnapshot": "copy-two-restores/step.1/none/none",
		"BegunCopyContinues":   "copy-timeout/step.1/none/none",
	} {
		t.Run(safeguard, func(t *testing.T) {
			c, err := parseCase(name)
			if err != nil {
				t.Fatal(err)
			}
			want := result{Case: c, Reached: true, Applied: true, FaultMattered: c.Fault != none}
			if diff := gocmp.Diff([]result{want}, playInChild(t.Context(), []testCase{c})); diff != "" {
				t.Errorf("%s (-want +got):\n%s", name, diff)
			}
		})
	}
}

func TestSweep(t *testing.T) {
	s := newSummary()
	var cases []testCase
	for _, story := range s.play(t.Context(), "Stories", undisturbed()) {
		cases = append(cases, singles(story)...)
	}

	if *pattern != "" {
		s.play(t.Context(), "Matches", matching(t, cases))
	} else {
		s.playShare(t.Context(), cases, cmp.Or(*oneIn, defaultShare()))
	}

	s.logCounts(t)
	s.expectNoFailures(t)
	if *oneIn == 1 && *pattern == "" {
		s.expectNothingIdle(t)
	}
}

// defaultShare is tiny under the race detector, which makes a case many times as expensive.
func defaultShare() uint64 {
	if build, ok := debug.ReadBuildInfo(); ok && slices.Contains(build.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		return 4000
	}
	return 150
}

// playShare plays a fixed share of the single cases, and then pairs for the actions that applied.
func (s *summary) playShare(ctx context.Context, cases []testCase, share uint64) {
	s.play(ctx, "Rare pairs", rarePairs)
	for _, f := range families {
		isLeftOut := func(c testCase) bool { return stories[c.Story].family != f || c.rank()%share != 0 }
		var pairs []testCase
		for _, single := range s.play(ctx, "Singles of "+f.name, byRank(slices.DeleteFunc(slices.Clone(cases), isLeftOut))) {
			if single.Applied {
				pairs = append(pairs, single.Case.pairs(single.Case.pairCount())...)
			}
		}
		s.play(ctx, "Pairs of "+f.name, byRank(pairs))
	}
}

func matching(t *testing.T, singles []testCase) (cases []testCase) {
	t.Helper()
	selected, err := regexp.Compile(*pattern)
	if err != nil {
		t.Fatal(err)
	}
	for _, single := range singles {
		for _, c := range append(single.pairs(len(faults)), single) {
			if selected.MatchString(c.String()) {
				cases = append(cases, c)
			}
		}
	}
	if len(cases) == 0 {
		t.Fatalf("No case matches %q", *pattern)
	}
	return byRank(cases)
}

func TestReplay(t *testing.T) {
	if *replay == "" {
		t.Skip("it needs -sweep.case")
	}
	c, err := parseCase(*replay)
	if err != nil {
		t.Fatal(err)
	}

	s := newSummary()
	s.add(play(t, c, os.Stdout))
	s.expectNoFailures(t)
	if s.played == 0 {
		t.Error("The point wasn't reached, or the action didn't apply")
	}
}
