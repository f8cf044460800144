package e2e

import (
	"context"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// awaitAnswer repeats a command for this test's driver until its output matches, and returns its exit code.
func (s *environment) awaitAnswer(pattern, command string, args ...string) (code int) {
	s.t.Helper()
	var output string
	defer func() { s.t.Log(output) }()
	await.Eventually(s.t, command+" says "+pattern, func(context.Context) (bool, error) {
		code, output = s.admin(command, append(args, "--driver="+s.Driver.Name())...)
		return regexp.MustCompile(pattern).MatchString(oneLine(output)), nil
	})
	return code
}

func TestDeletionWithoutItsSecretLeadsToTheVolume(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{})
	s.startLeader("first")
	class := s.createSecretClass()
	s.Claim(t, fixture.Claim("data").Class(class))
	_, pv := s.Bound(t, "data")

	if err := s.Client.CoreV1().Secrets(s.Namespace).Delete(t.Context(), "secret", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	s.DeleteClaim(t, "data")
	s.Empty(t)

	page := s.awaitSample(`controller_volumes_reported_total{reason="no_secret"} 1`)
	if !strings.Contains(page, `node="",reason="no_secret",volume="`+pv.Name) {
		t.Errorf("no metric names %s", pv.Name)
	}
	if code := s.awaitAnswer("1 recent report.*no_secret "+pv.Name, "status"); code != 0 {
		t.Errorf("got exit code %d, want 0", code)
	}
	s.awaitAnswer("look for volume ."+pv.Spec.CSI.VolumeHandle, "status", "-o", "wide")
}

// A namespace that is being deleted accepts no event.
func TestOrphanSaysThatItsSecretWentWithItsNamespace(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it waits for the deletion of a namespace")
	s := withDriver(t, memdriver.Config{})
	s.startLeader("first", "--retry-interval-max=2s")
	s.Driver.Add(memdriver.Fail("CreateVolume", codes.DeadlineExceeded, 0))
	tenant := s.createNamespace()
	cluster.Create(t, s.Client.CoreV1().Secrets(tenant).Create, fixture.Secret(tenant, "login", nil))
	class := s.Class(t, fixture.Class("c").Parameter(wellknown.ParamSecretName, "login").Parameter(wellknown.ParamSecretNamespace, tenant))
	cluster.Create(t, s.Client.CoreV1().PersistentVolumeClaims(tenant).Create, fixture.Claim("data").Namespace(tenant).Class(class).Obj())
	s.waitForCreates(1)

	if err := s.Client.CoreV1().Namespaces().Delete(t.Context(), tenant, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	s.awaitAnswer(`"login" not found`, "operations", "-o", "wide")
	s.awaitAnswer(`Orphaned.*can leak.*"login" not found`, "status")
}

func TestExplainQuotesWhyThereIsNoCapacity(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it waits for the scheduler")
	s := withDriver(t, memdriver.Config{})
	_, zone := s.createOwnZone("a")
	drivers := s.Client.StorageV1().CSIDrivers()
	cluster.Create(t, drivers.Create, &storagev1.CSIDriver{
		Name: s.Driver.Name(),
		Spec: storagev1.CSIDriverSpec{StorageCapacity: new(true)},
	})
	s.cleanUp(func(ctx context.Context) error { return drivers.Delete(ctx, s.Driver.Name(), metav1.DeleteOptions{}) })
	s.Driver.Add(memdriver.Rule{Method: "GetCapacity", Code: codes.Internal, Message: "no route to the array"})
	class := s.Class(t, fixture.Class("late").WaitForFirstConsumer())
	o := s.Options("--enable-capacity", "--capacity-ownerref-level=-1")
	o.Env = append(o.Env, "NAMESPACE="+s.Namespace)
	s.sidecar = sidecar.Start(t, o)
	s.waitForLog("CapacityUnknown")

	s.Claim(t, fixture.Claim("data").Class(class))
	s.podOfData("app", zone)
	s.awaitAnswer(`CapacityUnknown \(\w+ ago\): GetCapacity: .*no route to the array`, "explain", s.Namespace+"/data")
	s.awaitAnswer("no route to the array", "explain", "-A")
	s.awaitAnswer("no route to the array", "status")
}
