package capacity

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// filled returns a state in which everything is published.
func filled(segments, classes int) (*state, []Key) {
	s := newState(time.Minute)
	for i := range classes {
		s.setClass(fmt.Sprint("class-", i), nil)
	}
	for i := range segments {
		s.changeSegments([]topology.Segment{place(fmt.Sprint(i%3), fmt.Sprint(i))}, nil)
	}
	keys := s.takeDue()
	for i, key := range keys {
		object := published(key.Class, key.Segment, 1)
		object.Name, object.ResourceVersion = fmt.Sprint("csisc-", i), "1"
		object.UID = types.UID(object.Name)
		s.observe(object, time.Time{})
		s.begin(key, time.Now())
		s.end(key, time.Now())
	}
	return s, keys
}

// BenchmarkProcess measures one poll of a pair that is up to date, without the call to the driver.
func BenchmarkProcess(b *testing.B) {
	for _, segments := range []int{100, 5000} {
		b.Run(fmt.Sprintf("segments=%d/classes=4", segments), func(b *testing.B) {
			state, keys := filled(segments, 4)
			b.ReportAllocs()
			i := 0
			for b.Loop() {
				key := keys[i%len(keys)]
				i++
				state.refresh(key)
				state.takeDue()
				state.begin(key, time.Now())
				v := state.view(key, time.Time{})
				if plan(v, testIdentity, bytes(1)) != nil {
					b.Fatal("something is to be written")
				}
				state.end(key, time.Now())
			}
		})
	}
}

// BenchmarkObserve measures an event of an object. The result must not depend on the number of objects.
func BenchmarkObserve(b *testing.B) {
	for _, segments := range []int{100, 5000} {
		b.Run(fmt.Sprintf("segments=%d/classes=4", segments), func(b *testing.B) {
			state, keys := filled(segments, 4)
			object := state.pairs[keys[0]].objects[0]
			b.ReportAllocs()
			i := 1
			for b.Loop() {
				next := object.DeepCopy()
				i++
				next.ResourceVersion = strconv.Itoa(i)
				state.observe(next, time.Time{})
			}
		})
	}
}

// BenchmarkSegment measures a node that is added and removed with a segment of its own.
func BenchmarkSegment(b *testing.B) {
	for _, segments := range []int{100, 5000} {
		b.Run(fmt.Sprintf("segments=%d/classes=4", segments), func(b *testing.B) {
			state, _ := filled(segments, 4)
			one := []topology.Segment{place("new", "new")}
			b.ReportAllocs()
			for b.Loop() {
				state.changeSegments(one, nil)
				state.changeSegments(nil, one)
				state.takeDue()
			}
		})
	}
}
