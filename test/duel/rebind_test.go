package duel

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/cluster"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/sidecar"
)

const (
	// rebindDelay is so short that claims come before, at and after its end.
	rebindDelay  = 3 * time.Second
	rebindRounds = 4
)

// In each of these stories one claim of a class that rebinds is deleted and created again, several times.
func TestRebindStories(t *testing.T) {
	seeds, err := parseSeeds(cmp.Or(os.Getenv("DUEL_SEEDS"), "1-10"))
	if err != nil {
		t.Fatalf("DUEL_SEEDS: %v", err)
	}
	c := cluster.Shared(t)
	seen := newView(t, c.Client())
	sidecar.Binary(t)
	var playing sync.WaitGroup
	seats := make(chan struct{}, atOnce(seeds))
	for _, seed := range seeds {
		seats <- struct{}{}
		playing.Go(func() {
			defer func() { <-seats }()
			t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { newRebindStory(t, c, seen, seed).play() })
		})
	}
	playing.Wait()
}

// rebindStory plays one such story. One goroutine uses it.
type rebindStory struct {
	*sidecar.World
	t    *testing.T
	dice *rand.Rand
	// tenant has the namespace of the claim, which may be created again.
	tenant sidecar.World

	class     *fixture.ClassBuilder
	className string
	trusting  bool // the class has the value always
	options   []sidecar.Options
	sidecars  []*sidecar.Sidecar
	// files has the names of the files that the claims have written, by PersistentVolume.
	files map[string][]string
	// foreign has the PersistentVolumes from before the namespace was last created.
	foreign []string
}

func newRebindStory(t *testing.T, c *cluster.Cluster, seen *view, seed uint64) *rebindStory {
	t.Helper()
	s := &rebindStory{t: t, dice: rand.New(rand.NewPCG(seed, 0)), files: map[string][]string{}}
	s.trusting = s.chance(3)
	s.class = fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, rebindDelay.String()).
		Annotation(wellknown.AnnRebind, map[bool]string{false: "true", true: "always"}[s.trusting])
	config, args := memdriver.Config{Dir: t.TempDir()}, []string{"--extra-create-metadata"}
	if s.chance(3) {
		config.Habits = memdriver.Habits{DirectoryParameter: "subDir", DirectoryAttributes: true}
		s.class.Parameter("subDir", "${pvc.metadata.name}").Parameter("server", "nas").Parameter("share", "/export")
	}
	if s.chance(3) {
		args = append(args, "--volume-name-template=${pvc.namespace}-${pvc.name}")
	}
	s.World = sidecar.NewWorld(t, c, config)
	t.Cleanup(func() { removePVs(t, s.World, seen) })
	s.tenant = *s.World
	s.tenant.Namespace += "-tenant"
	t.Cleanup(func() { c.Vacate(context.WithoutCancel(t.Context()), s.tenant.Namespace) })
	for i := range 1 + s.dice.IntN(2) {
		o := s.Options(args...)
		o.Env = []string{fmt.Sprintf("POD_NAME=%s-%d", s.Namespace, i)}
		if s.chance(2) {
			o.Kubeconfig = s.withLaggingVolumes(o.Kubeconfig, time.Duration(s.dice.IntN(1500))*time.Millisecond)
		}
		s.options, s.sidecars = append(s.options, o), append(s.sidecars, sidecar.Start(t, o))
	}
	t.Logf("%d processes with %v, class %v %v", len(s.sidecars), args, s.class.Obj().Annotations, s.class.Obj().Parameters)
	return s
}

// chance returns true once in n calls.
func (s *rebindStory) chance(n int) bool { return s.dice.IntN(n) == 0 }

func (s *rebindStory) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *rebindStory) play() {
	s.createNamespace()
	s.className = s.Class(s.t, s.class)
	s.tenant.Claim(s.t, fixture.Claim("data").Class(s.className))
	pv := s.awaitServed()
	for range rebindRounds {
		promised := time.Now().Truncate(time.Second).Add(rebindDelay) // The release cannot be earlier than now.
		claim := s.recreate()
		earlier := pv
		pv = s.awaitServed()
		s.t.Logf("claim %s of %v has %s", claim.UID, claim.CreationTimestamp, pv)
		if pv != earlier && claim.CreationTimestamp.Time.Before(promised) {
			sidecar.Eventually(s.t, "EMPTY IN SILENCE: the claim that came in time has a Warning", func(ctx context.Context) (bool, error) {
				warnings, err := s.warnings(ctx, claim)
				return len(warnings) > 0, err
			})
		}
		if !s.trusting && slices.Contains(s.foreign, pv) {
			s.t.Fatalf("OTHER TENANT: %s is from before the namespace was created again", pv)
		}
	}
	_, last := s.tenant.Bound(s.t, "data")
	time.Sleep(rebindDelay) // The deletions of earlier volumes must spare this one.
	s.wantNotDeleted(last)
}

// recreate deletes the claim, lets something happen, and returns the next claim of its name.
func (s *rebindStory) recreate() *corev1.PersistentVolumeClaim {
	ctx, core := s.t.Context(), s.Client.CoreV1()
	reinstalled, otherTenant := s.chance(4), s.chance(8)
	_, pv := s.tenant.Bound(s.t, "data")
	s.wantNotDeleted(pv)
	s.tenant.DeleteClaim(s.t, "data")
	if reinstalled {
		s.check(s.Client.StorageV1().StorageClasses().Delete(ctx, s.className, metav1.DeleteOptions{}))
	}
	sidecar.Eventually(s.t, "the claim is gone", func(ctx context.Context) (bool, error) {
		_, err := core.PersistentVolumeClaims(s.tenant.Namespace).Get(ctx, "data", metav1.GetOptions{})
		return err != nil, sidecar.IgnoreNotFound(err)
	})
	if otherTenant {
		s.replaceNamespace(pv.Name)
	}
	if s.chance(2) {
		time.Sleep(time.Duration(s.dice.Int64N(int64(rebindDelay + time.Second))))
	}
	victim := s.dice.IntN(len(s.sidecars))
	killedBefore := s.chance(4)
	if killedBefore {
		s.sidecars[victim].Kill()
	}
	claim := s.tenant.Claim(s.t, fixture.Claim("data").Class(s.className))
	killed := killedBefore || s.chance(4)
	if killed || reinstalled {
		time.Sleep(time.Duration(s.dice.Int64N(int64(rebindDelay))) >> s.dice.IntN(8))
	}
	if reinstalled {
		s.Class(s.t, s.class)
	}
	if killed {
		s.sidecars[victim].Kill()
		s.sidecars[victim] = sidecar.Start(s.t, s.options[victim])
	}
	return claim
}

func (s *rebindStory) createNamespace() {
	cluster.Create(s.t, s.Client.CoreV1().Namespaces().Create, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: s.tenant.Namespace}})
}

// replaceNamespace gives the name of the namespace to another tenant. That takes longer than the delay, so the volume
// is retained meanwhile.
func (s *rebindStory) replaceNamespace(pv string) {
	ctx, namespaces, pvs := s.t.Context(), s.Client.CoreV1().Namespaces(), s.Client.CoreV1().PersistentVolumes()
	s.check(sidecar.IgnoreNotFound(cluster.Modify(ctx, pv, pvs.Get, pvs.Update, func(live *corev1.PersistentVolume) {
		live.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	})))
	s.check(namespaces.Delete(ctx, s.tenant.Namespace, metav1.DeleteOptions{}))
	sidecar.Eventually(s.t, "the namespace is gone", func(ctx context.Context) (bool, error) {
		_, err := namespaces.Get(ctx, s.tenant.Namespace, metav1.GetOptions{})
		return err != nil, sidecar.IgnoreNotFound(err)
	})
	s.foreign = append(s.foreign, pv)
	s.createNamespace()
}

// awaitServed returns the PersistentVolume of the claim. It follows the advice of a claim that waits for a choice.
func (s *rebindStory) awaitServed() string {
	claims := s.Client.CoreV1().PersistentVolumeClaims(s.tenant.Namespace)
	sidecar.Eventually(s.t, "NOT SERVED: the claim is bound", func(ctx context.Context) (bool, error) {
		claim, err := claims.Get(ctx, "data", metav1.GetOptions{})
		if err != nil || claim.Status.Phase == corev1.ClaimBound {
			return true, err
		}
		warnings, err := s.warnings(ctx, claim)
		if slices.ContainsFunc(warnings, func(e corev1.Event) bool {
			return strings.Contains(e.Message, "pvc data "+wellknown.AnnRebind+"=false")
		}) {
			err = cluster.Modify(ctx, "data", claims.Get, claims.Update, func(live *corev1.PersistentVolumeClaim) {
				live.Annotations[wellknown.AnnRebind] = "false"
			})
		}
		return false, err
	})
	claim, pv := s.tenant.Bound(s.t, "data")
	s.wantNotDeleted(pv)
	s.check(s.Driver.WriteFile(pv.Spec.CSI.VolumeHandle, string(claim.UID), "data"))
	s.files[pv.Name] = append(s.files[pv.Name], string(claim.UID))
	return pv.Name
}

// wantNotDeleted fails the test if the driver was asked to delete the volume, or if a file that was written to it is gone.
func (s *rebindStory) wantNotDeleted(pv *corev1.PersistentVolume) {
	for _, call := range s.Driver.Calls("DeleteVolume") {
		if call.Key == pv.Spec.CSI.VolumeHandle {
			s.t.Fatalf("DATA LOST: the claim is bound to %s, for which the driver got %s", pv.Name, call)
		}
	}
	files, err := s.Driver.Files(pv.Spec.CSI.VolumeHandle)
	isLost := func(name string) bool { return files[name] == "" }
	if err != nil || slices.ContainsFunc(s.files[pv.Name], isLost) {
		s.t.Fatalf("DATA LOST: %s has the files %v, %v; want %v", pv.Name, files, err, s.files[pv.Name])
	}
}

// warnings returns those of the sidecar. kube-controller-manager also warns of a claim that comes before its class.
func (s *rebindStory) warnings(ctx context.Context, claim *corev1.PersistentVolumeClaim) ([]corev1.Event, error) {
	list, err := s.Client.CoreV1().Events(claim.Namespace).List(ctx, metav1.ListOptions{
		FieldSelector: "type=Warning,source!=persistentvolume-controller,involvedObject.uid=" + string(claim.UID),
	})
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

// withLaggingVolumes returns a kubeconfig with which the watch of PersistentVolumes is late.
func (s *rebindStory) withLaggingVolumes(kubeconfig string, lag time.Duration) string {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	s.check(err)
	target, err := url.Parse(config.Host)
	s.check(err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport, err = rest.TransportFor(config)
	s.check(err)
	proxy.ErrorLog = log.New(io.Discard, "", 0) // Watches end with an error.
	proxy.ModifyResponse = func(r *http.Response) error {
		if address := r.Request.URL; strings.HasSuffix(address.Path, "/persistentvolumes") && address.Query().Has("watch") {
			r.Body = &laggingBody{ReadCloser: r.Body, lag: lag}
		}
		return nil
	}
	server := httptest.NewServer(proxy)
	s.t.Cleanup(server.Close)
	file := filepath.Join(s.t.TempDir(), "kubeconfig")
	s.check(clientcmd.WriteToFile(clientcmdapi.Config{
		Clusters: map[string]*clientcmdapi.Cluster{"proxy": {Server: server.URL}},
		Contexts: map[string]*clientcmdapi.Context{"proxy": {Cluster: "proxy"}}, CurrentContext: "proxy",
	}, file))
	return file
}

// laggingBody stalls for the lag, and then flows for as long, so that the backlog stays bounded.
type laggingBody struct {
	io.ReadCloser
	lag       time.Duration
	nextStall time.Time
}

func (b *laggingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if time.Now().After(b.nextStall) {
		time.Sleep(b.lag)
		b.nextStall = time.Now().Add(b.lag)
	}
	return n, err
}
