package operations

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
)

func TestOnlyAnUnchangedOperationKeepsItsText(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change     func(*Operation)
		wantReused bool
	}{
		"nothing":      {func(*Operation) {}, true},
		"the progress": {func(op *Operation) { op.Progress.OrphanedSince = time.Now() }, true},
		"the request":  {func(op *Operation) { op.Request = &csi.CreateVolumeRequest{Name: "other"} }, false},
		"the Secret":   {func(op *Operation) { op.Secrets.Provisioner = &corev1.SecretReference{Name: "other"} }, false},
		"the PV":       {func(op *Operation) { op.PersistentVolume.MountOptions = []string{"other"} }, false},
	} {
		op := full()
		first, errFirst := new(encoding).update(op)
		tc.change(&op)
		second, errSecond := first.update(op)
		want, err := Encode(op, placeholderUID)
		if err := errors.Join(errFirst, errSecond, err); err != nil {
			t.Fatal(err)
		}

		if reused := second == first; reused != tc.wantReused {
			t.Errorf("after a change of %s, the text is reused: %t", name, reused)
		}
		if second.text != want {
			t.Errorf("after a change of %s, the text is %s, want %s", name, second.text, want)
		}
	}
}

func TestQuickEncodingGivesTheSameText(t *testing.T) {
	t.Parallel()
	terms := []*csi.Topology{{Segments: map[string]string{"zone": `<ä> & "b"`, "example.com/host": ""}}, {}}
	for _, requirement := range []*csi.TopologyRequirement{nil, {}, {Requisite: terms}, {Requisite: terms, Preferred: terms[:1]}} {
		for _, mutable := range []map[string]string{nil, {"iops": "1"}} {
			request := full().Request
			request.MutableParameters = mutable
			got, errGot := marshalQuickly(request, requirement)
			want, errWant := marshalRequest(request, requirement)
			if err := errors.Join(errGot, errWant); err != nil {
				t.Fatal(err)
			}

			if !bytes.Equal(got, want) {
				t.Errorf("got %s, want %s", got, want)
			}
		}
	}
}
