package duel

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// In these stories the driver returns storage that has older files, and something always keeps the claim
// from getting it: an outage, a volume that is too small, or a policy that rejects PersistentVolumes.
func TestOlderStorageStories(t *testing.T) {
	playSeeds(t, "1-8", func(c *cluster.Cluster, _ *view, seed uint64) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { newOlderStory(t, c, seed).play() })
	})
}

type olderStorage struct {
	habits     memdriver.Habits
	parameters map[string]string
}

var olderStorages = []olderStorage{
	{
		memdriver.Habits{DirectoryParameter: "path", DirectoryAttributes: true, HandleIsDirectory: true},
		map[string]string{"path": "/existing"},
	},
	{
		memdriver.Habits{DirectoryParameter: "nameTemplate", HandleIsDirectory: true},
		map[string]string{"nameTemplate": "${pvc.metadata.name}"},
	},
	{
		memdriver.Habits{DirectoryParameter: "subDir", DirectoryAttributes: true},
		map[string]string{"server": "nas", "share": "/export", "subDir": "${pvc.metadata.name}"},
	},
	{
		memdriver.Habits{DirectoryParameter: "root", HandleHidesDirectory: true},
		map[string]string{"root": "${.PVC.name}", "ensureUniqueDirectory": "false", "reuseAccessPoint": "true"},
	},
}

const tooFewBytes = 1000

// olderStory plays one such story.
type olderStory struct {
	*sidecar.World
	olderStorage
	t    *testing.T
	dice *rand.Rand

	options      sidecar.Options
	process      *sidecar.Sidecar
	class        string
	repairDriver func()

	mu sync.Mutex // guards what the proxy uses
	// rejectWith is the status with which the policy rejects PersistentVolumes; zero while it is lifted.
	rejectWith int
	// rejectOnce has the PersistentVolumes whose next request is rejected all the same. That request may
	// have been decided while the claim still existed.
	rejectOnce map[string]bool
}

func newOlderStory(t *testing.T, c *cluster.Cluster, seed uint64) *olderStory {
	s := &olderStory{
		olderStorage: olderStorages[seed%uint64(len(olderStorages))],
		t:            t,
		dice:         rand.New(rand.NewPCG(seed, 0)),
		repairDriver: func() {},
		rejectOnce:   map[string]bool{},
	}
	s.World = sidecar.NewWorld(t, c, memdriver.Config{Habits: s.habits, Dir: t.TempDir()})
	s.options = s.Options("--extra-create-metadata", "--timeout=1s")
	s.options.Env = []string{"POD_NAME=" + s.Namespace}
	s.options.Kubeconfig = apiproxy.Start(t, s.Kubeconfig, apiproxy.Hooks{Request: s.admit})
	t.Log("the class has the parameters", s.parameters)
	return s
}

func (s *olderStory) play() {
	handle := s.writeOlderFile()
	s.class = s.Class(s.t, fixture.Class("c").Parameters(s.parameters))
	s.process = sidecar.Start(s.t, s.options)
	for range 1 + s.dice.IntN(2) {
		s.playClaim()
	}

	await.Eventually(s.t, "the cleanup has ended", func(ctx context.Context) (bool, error) {
		leases, err := s.Client.CoordinationV1().Leases(s.Namespace).List(ctx, metav1.ListOptions{})
		hasRecord := func(lease coordinationv1.Lease) bool { return lease.Annotations[wellknown.AnnOperation] != "" }
		if err != nil || slices.ContainsFunc(leases.Items, hasRecord) {
			return false, err
		}
		pvs, err := s.PVs(ctx)
		return len(pvs) == 0, err
	})

	if files, err := s.Driver.Files(handle); files["older"] == "" {
		s.t.Errorf("DATA LOST: the older file is gone (%v)", err)
	}
}

// playClaim creates a claim that can't get its volume, and deletes it.
func (s *olderStory) playClaim() {
	policy := []int{0, http.StatusForbidden, http.StatusUnprocessableEntity, http.StatusUnprocessableEntity}[s.dice.IntN(4)]
	s.t.Log("a claim is created, and the policy responds with", policy)
	s.locked(func() { s.rejectWith = policy })
	if policy == 0 || s.dice.IntN(2) == 0 {
		s.breakDriver()
	}
	pv := "pvc-" + string(s.Claim(s.t, fixture.Claim("data").Class(s.class)).UID)
	await.Until(s.t, "the driver is called", func() bool { return len(s.createsOf(pv)) > 0 })

	for range s.dice.IntN(3) {
		s.disturb()
		if policy != 0 && s.dice.IntN(2) == 0 {
			s.t.Log("the driver is repaired")
			s.repairDriver()
		}
	}
	s.pause()
	s.t.Log("the claim is deleted")
	s.locked(func() { s.rejectOnce[pv] = policy != 0 })
	s.DeleteClaim(s.t, "data")
	awaitClaimGone(s.t, s.World, "data")

	s.disturb()
	s.repairDriver()
	// After a 403, the sidecar would wait a minute for the policy to be lifted.
	if policy == http.StatusForbidden || s.dice.IntN(3) == 0 {
		s.t.Log("the policy is lifted")
		s.locked(func() { s.rejectWith = 0 })
	}
}

func (s *olderStory) breakDriver() {
	if s.dice.IntN(2) == 0 {
		s.t.Log("the driver is unavailable")
		s.repairDriver = s.Driver.Add(memdriver.FailLate("CreateVolume", codes.Unavailable, 0))
	} else {
		s.t.Log("the volume is too small")
		s.repairDriver = s.Driver.Add(memdriver.Size(tooFewBytes, 0))
	}
}

// disturb may restart the sidecar or change the class.
func (s *olderStory) disturb() {
	s.pause()
	switch s.dice.IntN(4) {
	case 0:
		grace := time.Duration(s.dice.IntN(2)) * await.Patience
		s.t.Log("the sidecar restarts with a grace period of", grace)
		s.process.Stop(grace)
		s.process = sidecar.Start(s.t, s.options)
	case 1:
		s.t.Log("the class is changed")
		if err := s.Client.StorageV1().StorageClasses().Delete(s.t.Context(), s.class, metav1.DeleteOptions{}); err != nil {
			s.t.Fatal(err)
		}
		s.Class(s.t, fixture.Class("c").Parameters(maps.Clone(s.parameters)).Parameter("tier", fmt.Sprint(s.dice.IntN(100))))
	}
}

func (s *olderStory) pause() { time.Sleep(time.Duration(s.dice.IntN(10)) * tick) }

func (s *olderStory) locked(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

var generatedName = regexp.MustCompile(`pvc-[0-9a-f-]{36}`)

// admit imitates the policy.
func (s *olderStory) admit(w http.ResponseWriter, r *http.Request) (handled bool) {
	if r.Method != http.MethodPost || !strings.HasSuffix(r.URL.Path, "/persistentvolumes") {
		return false
	}
	body, _ := io.ReadAll(r.Body) // The API server rejects the truncated body of a killed process.
	r.Body = io.NopCloser(bytes.NewReader(body))
	pv := string(generatedName.Find(body))

	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.rejectWith == http.StatusUnprocessableEntity:
		apiproxy.Fail(w, s.rejectWith, metav1.StatusReasonInvalid)
	case s.rejectWith != 0:
		apiproxy.Fail(w, s.rejectWith, metav1.StatusReasonForbidden)
	case s.rejectOnce[pv]:
		delete(s.rejectOnce, pv)
		apiproxy.Fail(w, http.StatusForbidden, metav1.StatusReasonForbidden)
	default:
		return false
	}
	return true
}

func (s *olderStory) createsOf(pv string) []memdriver.Call {
	return slices.DeleteFunc(s.Driver.Calls("CreateVolume"), func(call memdriver.Call) bool { return call.Key != pv })
}

// writeOlderFile creates the storage that the claim will get, as another cluster might, and returns its handle.
func (s *olderStory) writeOlderFile() string {
	connection, err := grpc.NewClient("unix://"+s.Driver.Socket(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		s.t.Fatal(err)
	}
	defer connection.Close()

	parameters := maps.Clone(s.parameters)
	parameters[wellknown.ParamClaimName] = "data"
	response, err := csi.NewControllerClient(connection).CreateVolume(s.t.Context(), &csi.CreateVolumeRequest{
		Name:       "earlier",
		Parameters: parameters,
		VolumeCapabilities: []*csi.VolumeCapability{{
			AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{}},
			AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
		}},
	})
	handle := response.GetVolume().GetVolumeId()
	if err == nil {
		err = s.Driver.WriteFile(handle, "older", "data")
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return handle
}
