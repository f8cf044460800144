package parity

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/pmezard/go-difflib/difflib"
	"sigs.k8s.io/yaml"
)

// outcome is the content of originalFile and oursFile.
type outcome struct {
	// Calls are those of CreateVolume and DeleteVolume, in their order, by the name of the volume.
	Calls         map[string][]call `json:"calls,omitempty"`
	CapacityCalls []call            `json:"capacityCalls,omitempty"`
	Events        []string          `json:"events,omitempty"`
	Leaked        []string          `json:"leaked,omitempty"`
	Metrics       []string          `json:"metrics,omitempty"`
	Objects       []map[string]any  `json:"objects,omitempty"`
	Sidecar       string            `json:"sidecar"`
}

type call struct {
	Method   string         `json:"method"`
	Request  map[string]any `json:"request"`
	Response map[string]any `json:"response,omitempty"`
	Status   string         `json:"status"`
}

func (c call) equal(other call) bool { return reflect.DeepEqual(c, other) }

func readOutcome(t *testing.T, name, file string) string {
	return readYAML[outcome](t, pathOf(name, file), strings.NewReplacer()).render(t, false)
}

// render returns one text for all outcomes that differ only in repeats, or in an order that means nothing. It reorders
// the lists of the outcome in place.
func (o outcome) render(t *testing.T, endless bool) string {
	for volume, calls := range o.Calls {
		for _, c := range calls {
			sortSets(t, "", c.Request)
		}
		o.Calls[volume] = slices.CompactFunc(calls, call.equal)
		if endless {
			o.Calls[volume] = twoRounds(o.Calls[volume])
		}
	}
	for _, object := range o.Objects {
		sortSets(t, "", object)
	}
	sortByJSON(t, o.Objects)
	sortByJSON(t, o.CapacityCalls)
	slices.Sort(o.Events)
	slices.Sort(o.Leaked)
	slices.Sort(o.Metrics)
	o.CapacityCalls, o.Events = slices.CompactFunc(o.CapacityCalls, call.equal), slices.Compact(o.Events)
	text, err := yaml.Marshal(o)
	must(t, err)
	return string(text)
}

// twoRounds cuts calls that repeat a round after the second one, which is enough to show that they do.
func twoRounds(calls []call) []call {
	for n := 1; 2*n <= len(calls); n++ {
		if slices.EqualFunc(calls[n:], calls[:len(calls)-n], call.equal) {
			return calls[:2*n]
		}
	}
	return calls
}

// sortSets sorts the lists in a JSON value whose order means nothing.
func sortSets(t *testing.T, key string, value any) {
	switch value := value.(type) {
	case map[string]any:
		for name, member := range value {
			sortSets(t, name, member)
		}
	case []any:
		for _, item := range value {
			sortSets(t, "", item)
		}
		if slices.Contains([]string{"finalizers", "matchExpressions", "nodeSelectorTerms", "requisite"}, key) {
			sortByJSON(t, value)
		}
	}
}

func sortByJSON[T any](t *testing.T, list []T) {
	slices.SortFunc(list, func(a, b T) int { return strings.Compare(toJSON(t, a), toJSON(t, b)) })
}

func toJSON(t *testing.T, value any) string {
	text, err := json.Marshal(value)
	must(t, err)
	return string(text)
}

func diff(t *testing.T, file, want, got string) string {
	text, err := difflib.GetUnifiedDiffString(difflib.UnifiedDiff{
		FromFile: file, A: difflib.SplitLines(want), ToFile: "this run", B: difflib.SplitLines(got), Context: 6,
	})
	must(t, err)
	return text
}
