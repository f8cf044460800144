package sweep

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
)

type testCase struct{ Story, Point, Fault, Action string }

func (c testCase) String() string { return path.Join(c.Story, c.Point, c.Fault, c.Action) }

func parseCase(name string) (testCase, error) {
	parts := strings.Split(name, "/")
	if len(parts) != 4 {
		return testCase{}, fmt.Errorf("%q is not story/point/fault/action", name)
	}
	c := testCase{parts[0], parts[1], parts[2], parts[3]}
	if _, isFault := faults[c.Fault]; !isFault || stories[c.Story].steps == nil || stories[c.Story].family.actions[c.Action] == nil {
		return c, fmt.Errorf("%q has an unknown story, fault or action", name)
	}
	return c, nil
}

// rank puts cases in an order that looks random, but depends only on their names.
func (c testCase) rank() uint64 { return xxhash.Sum64String(c.String()) }

// undisturbed returns the cases that list the points of the stories.
func undisturbed() (cases []testCase) {
	for _, name := range slices.Sorted(maps.Keys(stories)) {
		cases = append(cases, testCase{name, none, none, none})
	}
	return cases
}

// singles returns each fault and each action alone, at each point of an undisturbed story.
func singles(story result) (cases []testCase) {
	for _, point := range story.Points {
		for action := range stories[story.Case.Story].family.actions {
			c := testCase{story.Case.Story, point, none, action}
			if action == none {
				cases = append(cases, c.withFaults()...)
			} else {
				cases = append(cases, c)
			}
		}
	}
	return cases
}

// withFaults combines the case with each fault that is possible at its point.
func (c testCase) withFaults() (cases []testCase) {
	for name, f := range faults {
		concernsStory := f.watch == "" || slices.Contains(stories[c.Story].family.watches, f.watch)
		if name != none && concernsStory && strings.HasPrefix(c.Point, f.side) {
			cases = append(cases, testCase{c.Story, c.Point, name, c.Action})
		}
	}
	return cases
}

// pairs combines the action of a single case with the count faults of the lowest rank.
func (c testCase) pairs(count int) []testCase {
	if c.Action == none {
		return nil
	}
	cases := byRank(c.withFaults())
	return cases[:min(count, len(cases))]
}

// pairCount is how many pairs the full sweep plays for a single case: one or two, by the top bit of its rank.
func (c testCase) pairCount() int { return 1 + int(c.rank()>>63) }

// byRank sorts cases, so that any stretch of a run is a sample of the whole.
func byRank(cases []testCase) []testCase {
	slices.SortFunc(cases, func(a, b testCase) int { return cmp.Compare(a.rank(), b.rank()) })
	return cases
}
