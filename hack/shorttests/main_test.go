package main

import (
	"slices"
	"testing"
	"testing/fstest"
)

func TestOnlyTestsThatShortLeavesWholeAreListed(t *testing.T) {
	t.Parallel()
	got, err := shortTests(fstest.MapFS{
		"helpers_test.go": {Data: []byte(`package p
var table = map[string]func(*world){"slow": (*world).wait}
func (w *world) wait() { cluster.Long(w.t, "a timer") }
func start() *world { return &world{} }
`)},
		"p_test.go": {Data: []byte(`package p
func TestMain(m *testing.M) { m.Run() }
func TestWhole(t *testing.T) { start() }
func TestSkipped(t *testing.T) { cluster.Long(t, "load") }
func TestCallsASkippedTest(t *testing.T) { TestSkipped(t) }
func TestSubtestSkipped(t *testing.T) { t.Run("a", func(t *testing.T) { cluster.Long(t, "load") }) }
func TestRowSkipped(t *testing.T) { for _, check := range table { check(start()) } }
func TestShrunk(t *testing.T) { if !testing.Short() { start() } }
`)},
	})
	if want := []string{"TestWhole"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}
