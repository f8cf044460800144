package e2e

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	csitranslation "k8s.io/csi-translation-lib"
	"k8s.io/klog/v2"
	library "sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	leaderelection "github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// The controller of sig-storage-lib-external-provisioner decides which volumes external-provisioner deletes, so
// it plays that program here. It changes client-go's global scheme, and therefore runs in a process of its own.

const (
	// envPlayOriginal names a driver, and makes the test binary play external-provisioner for it.
	envPlayOriginal = "E2E_PLAY_ORIGINAL"
	// envOriginal is the path of a real external-provisioner, which then runs instead.
	envOriginal = "EXTERNAL_PROVISIONER"
	// originalTimeout is how long it waits for the driver.
	originalTimeout = 2 * time.Second
)

// startOriginal starts external-provisioner, and returns when that has looked at all PVs. It creates no volume,
// and holds no Lease: see bringOriginalBack.
func (s *environment) startOriginal() (stop func()) {
	s.t.Helper()
	binary := cmp.Or(os.Getenv(envOriginal), must[string](s.t)(os.Executable()))
	process := must[*cluster.Process](s.t)(cluster.StartProcess(cluster.Command{
		Name: "original", Path: binary, LogFile: filepath.Join(s.t.TempDir(), "original.log"),
		Env:  []string{envPlayOriginal + "=" + s.Driver.Name(), "SOCKET=" + s.Driver.Socket(), "KUBECONFIG=" + s.Cluster.Kubeconfig()},
		Args: []string{"--csi-address=" + s.Driver.Socket(), "--worker-threads=1", "--timeout=" + originalTimeout.String()},
	}))
	stop = func() { process.Stop(0) }
	s.t.Cleanup(stop)
	// The first PV may come with the initial list, in any order. The second is queued after all others.
	s.originalPassesBy()
	s.originalPassesBy()
	return stop
}

// originalPassesBy returns when external-provisioner has deleted a new PV, and so has seen all earlier changes.
func (s *environment) originalPassesBy() {
	s.t.Helper()
	name := s.Namespace + "-" + rand.String(8)
	gone := fixture.Claim(name).Namespace(s.Namespace).UID(name).Obj()
	pvs := s.Client.CoreV1().PersistentVolumes()
	cluster.Create(s.t, pvs.Create, fixture.PV(name).ProvisionedBy(s.Driver.Name()).Handle(name).BoundTo(gone).Obj())
	await.Eventually(s.t, "external-provisioner has deleted "+name, func(ctx context.Context) (bool, error) {
		_, err := pvs.Get(ctx, name, metav1.GetOptions{})
		return err != nil, sidecar.IgnoreNotFound(err)
	})
}

// bringOriginalBack replaces the sidecar with external-provisioner, which the commands see by its leader Lease.
// stop ends that program, and removes the Lease.
func (s *environment) bringOriginalBack() (stop func()) {
	s.t.Helper()
	s.killIdle()
	removeLease := s.leaseToOriginal(s.Namespace, time.Now())
	stopProcess := s.startOriginal()
	return func() {
		stopProcess()
		removeLease()
	}
}

// leaseToOriginal imitates the leader Lease that external-provisioner has held since that time.
func (s *environment) leaseToOriginal(namespace string, since time.Time) (remove func()) {
	s.t.Helper()
	leases, name := s.Client.CoordinationV1().Leases(namespace), leaderelection.LeaseName(s.Driver.Name())
	remove = func() {
		if err := sidecar.IgnoreNotFound(leases.Delete(context.WithoutCancel(s.t.Context()), name, metav1.DeleteOptions{})); err != nil {
			s.t.Error(err)
		}
	}
	remove()
	lease := cluster.Create(s.t, leases.Create, &coordinationv1.Lease{Name: name, Spec: coordinationv1.LeaseSpec{
		HolderIdentity:       new("1700000000000-1234-original"),
		LeaseDurationSeconds: new(int32(3600)),
		AcquireTime:          &metav1.MicroTime{Time: since},
		RenewTime:            new(metav1.NowMicro()),
	}})
	s.cleanUp(func(ctx context.Context) error { return leases.Delete(ctx, lease.Name, metav1.DeleteOptions{}) })
	return remove
}

// playOriginal runs the library's controller until the process is killed.
func playOriginal(ctx context.Context, driver string) error {
	config, err := clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG"))
	if err != nil {
		return err
	}
	config.QPS = -1
	config.UserAgent = "csi-provisioner" // Both programs have this name, which is also their field manager.
	client, errClient := kubernetes.NewForConfig(config)
	connection, errDriver := grpc.NewClient("unix://"+os.Getenv("SOCKET"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err := errors.Join(errClient, errDriver); err != nil {
		return err
	}

	options := []func(*library.ProvisionController) error{
		library.LeaderElection(false), library.Threadiness(1), library.AddFinalizer(true), library.FailedDeleteThreshold(0),
	}
	if inTree, err := csitranslation.New().GetInTreeNameFromCSIName(driver); err == nil {
		options = append(options, library.AdditionalProvisionerNames([]string{inTree}))
	}
	library.NewProvisionController(ctx, client, driver, deletingDriver{csi.NewControllerClient(connection)}, options...).Run(ctx)
	return nil
}

// deletingDriver is a library.Provisioner that deletes whatever the controller passes to it.
type deletingDriver struct{ csi.ControllerClient }

func (deletingDriver) Provision(context.Context, library.ProvisionOptions) (*corev1.PersistentVolume, library.ProvisioningState, error) {
	return nil, library.ProvisioningFinished, &library.IgnoredError{Reason: "it only deletes"}
}

func (d deletingDriver) Delete(ctx context.Context, pv *corev1.PersistentVolume) (err error) {
	if pv.Spec.CSI == nil {
		if pv, err = csitranslation.New().TranslateInTreePVToCSI(klog.FromContext(ctx), pv); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, originalTimeout)
	defer cancel()
	_, err = d.DeleteVolume(ctx, &csi.DeleteVolumeRequest{VolumeId: pv.Spec.CSI.VolumeHandle})
	return err
}
