package duel

import (
	"cmp"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const (
	defaultSeeds = "1-34"
	// The number of stories side by side. They mostly wait, so -parallel, which counts cores, is too low. The default
	// stories share the machine with other tests, and a long run has it to itself.
	fewAtOnce, manyAtOnce = 10, 20
	// mostPlays is how often a story is played until its operations are recorded.
	mostPlays = 3
)

func TestMain(m *testing.M) {
	// A claim that was created while its class was gone waits for the next round of kube-controller-manager.
	options := cluster.Options{ControllerManagerArgs: []string{"--pvclaimbinder-sync-period=5s"}}
	os.Exit(sidecar.Main(func() int { return cluster.Main(m, options) }))
}

func TestStories(t *testing.T) {
	playSeeds(t, defaultSeeds, func(c *cluster.Cluster, seen *view, seed uint64) { playUntilRecorded(t, c, seen, storyOf(seed)) })
}

// playSeeds plays the seeds of DUEL_SEEDS, or else the default ones, side by side.
func playSeeds(t *testing.T, defaults string, play func(c *cluster.Cluster, seen *view, seed uint64)) {
	t.Helper()
	seeds, err := parseSeeds(cmp.Or(os.Getenv("DUEL_SEEDS"), defaults))
	if err != nil {
		t.Fatalf("DUEL_SEEDS: %v", err)
	}
	c := cluster.Shared(t)
	seen := newView(t, c.Client())
	sidecar.Binary(t) // No story's clock runs during the build.

	var playing sync.WaitGroup
	seats := make(chan struct{}, atOnce(seeds))
	for _, seed := range seeds {
		seats <- struct{}{}
		playing.Go(func() {
			defer func() { <-seats }()
			play(c, seen, seed)
		})
	}
	playing.Wait()
}

func atOnce(seeds []uint64) int { return min(max(fewAtOnce, len(seeds)/5), manyAtOnce) }

// playUntilRecorded plays the story, and again if the sidecar went on without Leases.
func playUntilRecorded(t *testing.T, c *cluster.Cluster, seen *view, plot story) {
	t.Helper()
	for range mostPlays {
		skipped := false
		t.Run(fmt.Sprint("seed=", plot.seed), func(t *testing.T) {
			defer func() { skipped = t.Skipped() }()
			newStage(t, c, seen, plot).play()
		})
		if !skipped {
			return
		}
	}
	t.Errorf("NOT RECORDED: in each of %d plays a sidecar went on without Leases: %s", mostPlays, plot)
}

// parseSeeds reads a list of seeds and ranges.
func parseSeeds(list string) (seeds []uint64, err error) {
	for item := range strings.SplitSeq(list, ",") {
		from, to, _ := strings.Cut(item, "-")
		first, errFirst := strconv.ParseUint(from, 10, 32)
		last, errLast := strconv.ParseUint(cmp.Or(to, from), 10, 32)
		if errFirst != nil || errLast != nil || last < first {
			return nil, fmt.Errorf("%q is neither a number nor a range such as 100-400", item)
		}
		for seed := first; seed <= last; seed++ {
			seeds = append(seeds, seed)
		}
	}
	return seeds, nil
}

func TestParseSeeds(t *testing.T) {
	if got, err := parseSeeds("7,2-4"); err != nil || !slices.Equal(got, []uint64{7, 2, 3, 4}) {
		t.Errorf("seeds %v, %v", got, err)
	}
	for _, wrong := range []string{"", "x", "4-2", "1,,2", "-1"} {
		if got, err := parseSeeds(wrong); err == nil {
			t.Errorf("%q gives %v, want an error", wrong, got)
		}
	}
}

// A change of storyOf changes all stories. They must still be worth their time.
func TestDefaultStoriesHaveEachIncidentAndOption(t *testing.T) {
	seeds, err := parseSeeds(defaultSeeds)
	if err != nil {
		t.Fatal(err)
	}
	for incident := range effects {
		if !slices.ContainsFunc(seeds, func(seed uint64) bool { return storyOf(seed).has(incident) }) {
			t.Errorf("no story in which %s", incident)
		}
	}
	// The promise that no deletion is held needs each of these without an option.
	for _, b := range backends {
		overtaken := func(seed uint64) bool {
			return storyOf(seed).backend.name == b.name && storyOf(seed).has(claimOvertaken)
		}
		if b.onlyLooksShared() && !slices.ContainsFunc(seeds, overtaken) {
			t.Errorf("no story of %s in which %s", b.name, claimOvertaken)
		}
	}
	for _, trait := range []string{
		"Retain", "WaitForFirstConsumer", "clones", "restores", "name template", "leader election", "node deployment",
		"3s by flag", "3s by class", "1h0m0s by flag", "1h0m0s by class",
	} {
		if !slices.ContainsFunc(seeds, func(seed uint64) bool { return strings.Contains(storyOf(seed).String(), trait) }) {
			t.Errorf("no story with %s", trait)
		}
	}
	for _, seed := range seeds {
		if first, second := storyOf(seed), storyOf(seed); !reflect.DeepEqual(first, second) {
			t.Errorf("two stories for one seed:\n%s\n%s", first, second)
		}
	}
}
