package duel

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const (
	// rebindDelay is so short that claims come before, at and after its end.
	rebindDelay  = 3 * time.Second
	rebindRounds = 4
)

// In each of these stories one claim of a class that rebinds is deleted and created again, several times.
func TestRebindStories(t *testing.T) {
	playSeeds(t, "1-10", func(c *cluster.Cluster, seen *view, seed uint64) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { newRebindStory(t, c, seen, seed, rebindDelay).play() })
	})
}

// rebindStory plays one such story. One goroutine uses it.
type rebindStory struct {
	*sidecar.World
	t    *testing.T
	seen *view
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

func newRebindStory(t *testing.T, c *cluster.Cluster, seen *view, seed uint64, delay time.Duration) *rebindStory {
	t.Helper()
	s := &rebindStory{t: t, seen: seen, dice: rand.New(rand.NewPCG(seed, 0)), files: map[string][]string{}}
	s.trusting = s.chance(3)
	s.class = fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, delay.String()).
		Annotation(wellknown.AnnRebind, map[bool]string{false: "true", true: "always"}[s.trusting])
	config, args := memdriver.Config{Dir: t.TempDir()}, []string{"--extra-create-metadata"}
	// The stories with the long delay tell volumes apart by their files, so those share no directory.
	if s.chance(3) && delay != longDelay {
		config.Habits = memdriver.Habits{DirectoryParameter: "subDir", DirectoryAttributes: true}
		s.class.Parameter("subDir", "${pvc.metadata.name}").Parameter("server", "nas").Parameter("share", "/export")
	}
	if s.chance(3) {
		args = append(args, "--volume-name-template=${pvc.namespace}-${pvc.name}")
	}
	s.World = sidecar.NewWorld(t, c, config)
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

// install creates the namespace, the class and the claim, and returns the PersistentVolume.
func (s *rebindStory) install() string {
	s.createNamespace()
	s.className = s.Class(s.t, s.class)
	s.tenant.Claim(s.t, fixture.Claim("data").Class(s.className))
	return s.awaitServed()
}

func (s *rebindStory) play() {
	pv := s.install()
	for range rebindRounds {
		promised := time.Now().Truncate(time.Second).Add(rebindDelay) // The release cannot be earlier than now.
		claim := s.recreate()
		earlier := pv
		pv = s.awaitServed()
		s.t.Logf("claim %s of %v has %s", claim.UID, claim.CreationTimestamp, pv)
		if pv != earlier && claim.CreationTimestamp.Time.Before(promised) {
			s.wantWarningOf(claim, earlier)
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
	ctx := s.t.Context()
	reinstalled, otherTenant := s.chance(4), s.chance(8)
	_, pv := s.tenant.Bound(s.t, "data")
	s.wantNotDeleted(pv)
	s.tenant.DeleteClaim(s.t, "data")
	if reinstalled {
		s.check(s.Client.StorageV1().StorageClasses().Delete(ctx, s.className, metav1.DeleteOptions{}))
	}
	awaitClaimGone(s.t, &s.tenant, "data")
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

func (s *rebindStory) wantWarningOf(claim *corev1.PersistentVolumeClaim, pv string) {
	await.Until(s.t, "EMPTY IN SILENCE: the claim has a Warning that names "+pv, func() bool { return s.seen.warned(claim.UID, pv) })
}

func (s *rebindStory) createNamespace() {
	cluster.Create(s.t, s.Client.CoreV1().Namespaces().Create, &corev1.Namespace{Name: s.tenant.Namespace})
}

// replaceNamespace gives the name of the namespace to another tenant. That takes longer than the delay, so the volume
// is retained meanwhile.
func (s *rebindStory) replaceNamespace(pv string) {
	ctx, namespaces, pvs := s.t.Context(), s.Client.CoreV1().Namespaces(), s.Client.CoreV1().PersistentVolumes()
	s.check(sidecar.IgnoreNotFound(cluster.Modify(ctx, pv, pvs.Get, pvs.Update, func(live *corev1.PersistentVolume) {
		live.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	})))
	s.check(namespaces.Delete(ctx, s.tenant.Namespace, metav1.DeleteOptions{}))
	await.Eventually(s.t, "the namespace is gone", func(ctx context.Context) (bool, error) {
		_, err := namespaces.Get(ctx, s.tenant.Namespace, metav1.GetOptions{})
		return err != nil, sidecar.IgnoreNotFound(err)
	})
	s.foreign = append(s.foreign, pv)
	s.createNamespace()
}

// awaitServed returns the PersistentVolume of the claim. It follows the advice of a claim that waits for a choice.
func (s *rebindStory) awaitServed() string {
	claims := s.Client.CoreV1().PersistentVolumeClaims(s.tenant.Namespace)
	await.Eventually(s.t, "NOT SERVED: the claim is bound", func(ctx context.Context) (bool, error) {
		claim, err := claims.Get(ctx, "data", metav1.GetOptions{})
		if err != nil || claim.Status.Phase == corev1.ClaimBound {
			return true, err
		}
		if s.seen.warned(claim.UID, "pvc data "+wellknown.AnnRebind+"=false") {
			err = cluster.Modify(ctx, "data", claims.Get, claims.Update, func(live *corev1.PersistentVolumeClaim) {
				live.Annotations[wellknown.AnnRebind] = "false"
			})
		}
		return false, err
	})
	return s.write()
}

// write waits until the claim is bound, writes a file, and returns the PersistentVolume.
func (s *rebindStory) write() string {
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

// withLaggingVolumes returns a kubeconfig with which the watch of PersistentVolumes is late.
func (s *rebindStory) withLaggingVolumes(kubeconfig string, lag time.Duration) string {
	return apiproxy.Start(s.t, kubeconfig, apiproxy.Hooks{Response: func(r *http.Response) error {
		if address := r.Request.URL; strings.HasSuffix(address.Path, "/persistentvolumes") && address.Query().Has("watch") {
			r.Body = &laggingBody{ReadCloser: r.Body, lag: lag}
		}
		return nil
	}})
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
