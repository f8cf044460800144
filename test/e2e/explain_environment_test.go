package e2e

import (
	"context"
	"encoding/json"
	"slices"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// explanation has the fields of explain's JSON output that the tests check.
type explanation struct {
	text   string
	Answer string
	Cause  string
	Driver struct{ Capabilities []string }
	// LastFailure is the newest warning event of the claim.
	LastFailure *struct {
		Message string
		Count   int
	}
	Checks []struct{ Type, Result, Cause string }
	Notes  []string
	Call   *struct {
		Request json.RawMessage
		Secret  *struct{ Namespace, Name string }
	}
	PersistentVolume *struct{ Name string }
}

// explain runs the explain command with the rights shipped for it and the arguments of the sidecar.
func (s *environment) explain(o sidecar.Options, args ...string) explanation {
	s.t.Helper()
	if s.explainKubeconfig == "" {
		s.explainKubeconfig = createLimitedAccount(s.t, s.World, shippedRights(s.t, explainRights))
	}
	o.Kubeconfig = s.explainKubeconfig
	code, stdout, stderr := runCommand(s.t, o, "explain", append(args, "--output=json")...)
	if code != 0 {
		s.t.Fatalf("exit code %d: %s", code, stderr)
	}
	e := explanation{text: stdout}
	if err := json.Unmarshal([]byte(stdout), &e); err != nil {
		s.t.Fatalf("%v: %s", err, stdout)
	}
	return e
}

// createExplainedClaim creates explainedClaim and waits until kube-controller-manager has set its provisioner.
func (s *environment) createExplainedClaim(claim *fixture.ClaimBuilder) {
	s.t.Helper()
	s.Claim(s.t, claim)
	s.waitForAnnotation(explainedClaim, wellknown.AnnStorageProvisioner, true)
}

// createForeignClass creates a class with another provisioner than the driver.
func (s *environment) createForeignClass(provisioner string) string {
	s.t.Helper()
	name := "foreign-" + s.Namespace
	cluster.Create(s.t, s.Client.StorageV1().StorageClasses().Create, fixture.Class(name).Provisioner(provisioner).Obj())
	s.cleanUp(func(ctx context.Context) error {
		return s.Client.StorageV1().StorageClasses().Delete(ctx, name, metav1.DeleteOptions{})
	})
	return name
}

// provisionAnother creates a claim that the sidecar provisions immediately, and waits for its CreateVolume call.
func (s *environment) provisionAnother() {
	s.t.Helper()
	claim := fixture.Claim("another").Class(s.Class(s.t, fixture.Class("another").WaitForFirstConsumer()))
	if nodes := must[[]string](s.t)(s.nodeNames()); len(nodes) > 0 {
		claim.SelectedNode(nodes[0])
	} else {
		claim = fixture.Claim("another").Class(s.Class(s.t, fixture.Class("immediate")))
	}
	made := s.Claim(s.t, claim)
	s.waitForCreate("pvc-" + string(made.UID))
}

// nodeNames returns the nodes with the driver, sorted.
func (s *environment) nodeNames() ([]string, error) {
	list, err := s.Client.StorageV1().CSINodes().List(s.t.Context(), metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	var names []string
	for _, node := range list.Items {
		if slices.ContainsFunc(node.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == s.Driver.Name() }) {
			names = append(names, node.Name)
		}
	}
	return names, nil
}
