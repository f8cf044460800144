package deleted

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// decodeStored passes the content and the text of each matching golden file to check.
func decodeStored[T any](t *testing.T, pattern string, check func(value T, text string)) {
	t.Helper()
	files, err := filepath.Glob(pattern)
	if len(files) == 0 {
		t.Fatalf("no file matches %s: %v", pattern, err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		var value T
		if err := json.Unmarshal(text, &value); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		check(value, string(text))
	}
}

// Other tests compare what is written with the newest golden files. The earlier ones count too.
func TestStoredFormatsAreStillRead(t *testing.T) {
	t.Parallel()
	decodeStored(t, "testdata/receipt*.json", func(r receipt, want string) {
		if got, err := json.Marshal(r); string(got)+"\n" != want {
			t.Errorf("the receipt is read as %s, %v; want %s", got, err, want)
		}
	})
	decodeStored(t, "testdata/retain-manager*.json", func(entry metav1.ManagedFieldsEntry, text string) {
		w := newWorld(retained)
		w.pv.ManagedFields = []metav1.ManagedFieldsEntry{entry}
		if write := retainWriteOf(w.pv); write == nil || write.Manager != retainManager {
			t.Errorf("%s is not recognized as the write of undelete", text)
		}
	})
	decodeStored(t, "testdata/recreated-pv*.json", func(pv *corev1.PersistentVolume, text string) {
		pv.CreationTimestamp.Time = noon // The API server sets it.
		if got := waits.CreatedAt(pv).Format(time.RFC3339); got != pv.Annotations[wellknown.AnnFirstCreated] {
			t.Errorf("the first creation time is read as %s from %s", got, text)
		}
	})
}
