package events

import (
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestRecord(t *testing.T) {
	t.Parallel()
	driver, provisioner := record.NewFakeRecorder(9), record.NewFakeRecorder(9)
	r := NewRecorder(driver, provisioner)
	claim := fixture.Claim("c").UID("u").Obj()
	r.Record(claim, provisioning.EventFailed(errors.New(strings.Repeat("x", 1<<20))))
	r.Record(claim, provisioning.Event{Type: corev1.EventTypeNormal, Reason: "R", Message: "m", FromProvisioner: true})
	if got := <-driver.Events; len(got) > text.MaxEventBytes+100 {
		t.Errorf("an event of %d bytes", len(got))
	}
	if got := <-provisioner.Events; got != "Normal R m" {
		t.Errorf("got %q", got)
	}
	if len(driver.Events)+len(provisioner.Events)+r.Len() != 0 {
		t.Error("unexpected events, or objects in memory")
	}
}

// A failure is recorded if it differs from the last one. Only its truncated message is kept in memory.
func TestDropRepeated(t *testing.T) {
	t.Parallel()
	recorder := record.NewFakeRecorder(9)
	r := NewRecorder(recorder, recorder)
	r.DropRepeated(func(claim types.UID) (*corev1.PersistentVolumeClaim, bool) { return nil, false })
	defer r.Stop()
	claim := fixture.Claim("c").UID("u").Obj()
	long := strings.Repeat("x", 1<<20)
	for _, message := range []string{long, long, "other", "other", long} {
		r.Record(claim, provisioning.EventFailed(errors.New(message)))
	}
	if len(recorder.Events) != 3 {
		t.Errorf("%d events, want 3", len(recorder.Events))
	}
	if got := len(r.last["u"].failure); got != text.MaxEventBytes {
		t.Errorf("%d bytes in memory, want %d", got, text.MaxEventBytes)
	}
	r.Forget("u")
	if r.Len() != 0 {
		t.Error("the claim is still in memory after Forget")
	}
}
