package protector

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestLostDelayAdvisesNoRetainIfTheDriverIgnoresIt(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"io.openebs.csi-mayastor", "carina.storage.io"} {
		pv := fixture.PV("pv").ProvisionedBy(driver).Obj()
		pv.DeletionTimestamp = new(metav1.Now())
		if message := eventDelayLost(pv).Message; strings.Contains(message, "kubectl") || !strings.Contains(message, "Copy the files") {
			t.Errorf("%s: %s", driver, message)
		}
	}
}
