package loop

import (
	"slices"
	"testing"
)

func TestLocks(t *testing.T) {
	t.Parallel()
	var l Locks
	var called []string
	call := func(name string) func() { return func() { called = append(called, name) } }
	release, ok := l.Try(call("none"), "a", "b")
	if !ok {
		t.Fatal("the keys are not locked")
	}
	for _, keys := range [][]string{{"a"}, {"b"}, {"c", "b"}} {
		if _, ok := l.Try(call(keys[0]), keys...); ok {
			t.Errorf("%v was given twice", keys)
		}
	}
	if releaseC, ok := l.Try(call("none"), "c"); !ok {
		t.Error("a key that was not given is held")
	} else {
		releaseC()
	}
	if len(called) != 0 {
		t.Errorf("%v were called while the keys are held", called)
	}
	release()
	if want := []string{"a", "b", "c"}; !slices.Equal(called, want) {
		t.Errorf("%v were called, want %v", called, want)
	}
	for _, key := range []string{"a", "b"} {
		if _, ok := l.Try(call("none"), key); !ok {
			t.Errorf("%s is still held", key)
		}
	}
}
