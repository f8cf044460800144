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

	"k8s.io/client-go/informers"

	"github.com/csi-sidecars/external-provisioner/test/cluster"
	"github.com/csi-sidecars/external-provisioner/test/sidecar"
)

const (
	defaultSeeds = "1-24"
	// atOnce is the number of stories side by side. They mostly wait, so -parallel, which counts cores, is too low.
	atOnce = 8
)

func TestMain(m *testing.M) {
	os.Exit(sidecar.Main(func() int { return cluster.Main(m, cluster.Options{}) }))
}

func TestStories(t *testing.T) {
	seeds, err := parseSeeds(cmp.Or(os.Getenv("DUEL_SEEDS"), defaultSeeds))
	if err != nil {
		t.Fatalf("DUEL_SEEDS: %v", err)
	}
	c := cluster.Shared(t)
	factory := informers.NewSharedInformerFactory(c.Client(), 0)
	seen := newView(factory)
	factory.Start(t.Context().Done())
	t.Cleanup(factory.Shutdown)
	factory.WaitForCacheSync(t.Context().Done())

	var playing sync.WaitGroup
	seats := make(chan struct{}, atOnce)
	for _, seed := range seeds {
		seats <- struct{}{}
		playing.Go(func() {
			defer func() { <-seats }()
			t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { newStage(t, c, seen, storyOf(seed)).play() })
		})
	}
	playing.Wait()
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
func TestDefaultStoriesHaveEachIncident(t *testing.T) {
	seeds, err := parseSeeds(defaultSeeds)
	if err != nil {
		t.Fatal(err)
	}
	for incident := range effects {
		if !slices.ContainsFunc(seeds, func(seed uint64) bool { return storyOf(seed).has(incident) }) {
			t.Errorf("no story in which %s", incident)
		}
	}
	for _, seed := range seeds {
		if first, second := storyOf(seed), storyOf(seed); !reflect.DeepEqual(first, second) {
			t.Errorf("two stories for one seed:\n%s\n%s", first, second)
		}
	}
}
