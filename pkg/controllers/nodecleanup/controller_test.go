package nodecleanup

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// A round sends no requests without candidates, nor for those that were deleted before it.
func TestNoRequestsWithoutCandidates(t *testing.T) {
	inScene(t, func(s *scene) {
		s.pass(10 * time.Minute)
		claim, pv := waiting(1, "lost"), leftover(1, "lost")
		s.onClaim(nil, claim)
		s.onPV(nil, pv)
		s.pass(20 * time.Second)
		bound := claim.DeepCopy()
		bound.Spec.VolumeName = "pv"
		s.onClaim(claim, bound)
		s.onPV(pv, nil)
		s.pass(10 * time.Minute)
		if actions := s.client.Actions(); len(actions) != 0 {
			s.Errorf("requests: %v", actions)
		}
	})
}

// All claims of one node together cause two requests a round until their grace period has passed.
func TestClaimsOfOneNodeShareRequests(t *testing.T) {
	objects := []runtime.Object{fixture.Node("bare", nil)}
	for n := range 50 {
		objects = append(objects, waiting(n, "bare"))
	}
	inScene(t, func(s *scene) {
		s.pass(defaultInterval + defaultClaimGrace)
		if got := s.count("get nodes", "get csinodes"); got != 2*2 {
			s.Errorf("%d requests in the first two looks", got)
		}
		if got := s.count("update persistentvolumeclaims"); got != 0 {
			s.Errorf("%d writes before the grace was over", got)
		}
		s.pass(defaultInterval)
		if got := s.count("update persistentvolumeclaims"); got != 50 {
			s.Errorf("%d writes, want 50", got)
		}
	}, objects...)
}

// A round changes at most maxPerRound claims. The next one continues with the others.
func TestARoundIsBounded(t *testing.T) {
	var objects []runtime.Object
	for n := range 250 {
		objects = append(objects, waiting(n, "lost"))
	}
	inScene(t, func(s *scene) {
		s.pass(2*defaultInterval + defaultClaimGrace)
		for _, want := range []int{100, 200, 250, 250} { // what is not seen is read again, and found done
			if got := s.count("update persistentvolumeclaims"); got != want {
				s.Errorf("%d writes, want %d", got, want)
			}
			s.pass(defaultInterval)
		}
	}, objects...)
}

// While nodes cannot be read nothing is cleaned up, and then the grace period starts again.
func TestNoCleanupWithoutServer(t *testing.T) {
	t.Parallel()
	away := apierrors.NewInternalError(fmt.Errorf("etcd is away"))
	for name, resource := range map[string]string{"nodes cannot be read": "nodes", "csinodes cannot be read": "csinodes"} {
		t.Run(name, func(t *testing.T) {
			inScene(t, func(s *scene) {
				s.pass(defaultInterval + defaultClaimGrace)
				heal := s.fails("*", resource, away)
				s.pass(time.Hour)
				if s.selected("c-001") == "" {
					s.Error("the claim was given up")
				}
				if there := s.hasPV("pv-001"); there != (resource == "nodes") { // the questions about it are about nodes only
					s.Errorf("the PersistentVolume is there: %v", there)
				}
				heal()
				s.pass(defaultClaimGrace)
				if s.selected("c-001") == "" {
					s.Error("the time did not begin anew")
				}
				s.pass(2 * defaultInterval)
				if s.selected("c-001") != "" {
					s.Error("the claim was not given up in the end")
				}
			}, fixture.Node("bare", nil), waiting(1, "bare"), leftover(1, "lost"))
		})
	}
}

// If the node exists again at the read before the write, nothing is cleaned up, and the grace period starts again.
func TestSecondReadMustConfirm(t *testing.T) {
	inScene(t, func(s *scene) {
		s.pass(2*defaultInterval + defaultVolumeGrace - time.Second)
		// In the round in which the grace is over, the first look of each object finds nothing, the second one the node.
		looks := 0
		s.react("*", "nodes", func(action clienttesting.Action) (bool, runtime.Object, error) {
			if looks++; looks%2 == 1 || looks > 2 {
				return false, nil, nil
			}
			node := fixture.Node("lost", map[string]string{"host": "lost"})
			if action.GetVerb() == "list" {
				return true, &corev1.NodeList{Items: []corev1.Node{*node}}, nil
			}
			return true, node, nil
		})
		s.react("get", "csinodes", func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, fixture.CSINode("lost", testDriver, nil), nil
		})
		kept := func() bool {
			return s.hasPV("pv-001")
		}
		s.pass(2 * time.Second)
		if looks != 2 || !kept() {
			s.Fatalf("something was given up after %d looks", looks)
		}
		s.pass(defaultVolumeGrace)
		if !kept() {
			s.Error("the grace did not begin anew")
		}
		s.pass(4 * defaultInterval)
		if kept() {
			s.Error("nothing was given up in the end")
		}
	}, leftover(1, "lost"))
}

// A node that is created again during a round keeps the remaining claims.
func TestEachClaimIsConfirmed(t *testing.T) {
	inScene(t, func(s *scene) {
		var once sync.Once
		back := func(clienttesting.Action) (bool, runtime.Object, error) {
			once.Do(func() {
				for _, object := range []runtime.Object{fixture.Node("lost", map[string]string{"host": "lost"}), fixture.CSINode("lost", testDriver, nil)} {
					if err := s.client.Tracker().Add(object); err != nil {
						s.Error(err)
					}
				}
			})
			return false, nil, nil
		}
		s.react("update", "persistentvolumeclaims", back)
		s.react("delete", "persistentvolumes", back)
		s.pass(time.Hour)
		if got := s.selected("c-001") + s.selected("c-002"); got != "lost" || !s.hasPV("pv-001") {
			s.Errorf("claims for %q, PersistentVolume there: %v, want one of the claims given up", got, s.hasPV("pv-001"))
		}
	}, waiting(1, "lost"), waiting(2, "lost"), leftover(1, "lost"))
}

// A node that is created again during a round keeps the remaining PersistentVolumes.
func TestEachPVIsConfirmed(t *testing.T) {
	inScene(t, func(s *scene) {
		var once sync.Once
		s.react("delete", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
			once.Do(func() {
				if err := s.client.Tracker().Add(fixture.Node("lost", map[string]string{"host": "lost"})); err != nil {
					s.Error(err)
				}
			})
			return false, nil, nil
		})
		s.pass(time.Hour)
		if s.hasPV("pv-001") == s.hasPV("pv-002") {
			s.Errorf("first PersistentVolume there: %v, second: %v, want one", s.hasPV("pv-001"), s.hasPV("pv-002"))
		}
	}, leftover(1, "lost"), leftover(2, "lost"))
}

// A node that cannot be read, or that has an invalid name, does not affect the candidates of other nodes.
func TestErrorsOfOneNode(t *testing.T) {
	t.Parallel()
	broken := apierrors.NewInternalError(fmt.Errorf("etcd is away"))
	for name, tc := range map[string]struct {
		node string
		fail bool
		want string // the node of its claim in the end
	}{
		"it cannot be read":     {node: "broken", fail: true, want: "broken"},
		"a name with a slash":   {node: "a/b"},
		"the parent directory":  {node: ".."},
		"a name with a percent": {node: "a%2fb"},
	} {
		t.Run(name, func(t *testing.T) {
			inScene(t, func(s *scene) {
				s.react("*", "*", func(action clienttesting.Action) (bool, runtime.Object, error) {
					if get, ok := action.(clienttesting.GetAction); ok && action.GetResource().Resource == "nodes" {
						if strings.ContainsAny(get.GetName(), "/%") || get.GetName() == ".." {
							return true, nil, fmt.Errorf("invalid resource name %q", get.GetName()) // as the real client
						}
						if tc.fail && get.GetName() == tc.node {
							return true, nil, broken
						}
					}
					return false, nil, nil
				})
				s.pass(2*defaultInterval + defaultVolumeGrace)
				if got := s.selected("c-002"); got != "" {
					s.Errorf("the claim of the lost node is for %q", got)
				}
				if s.hasPV("pv-001") {
					s.Error("the PersistentVolume of the lost node is there")
				}
				if got := s.selected("c-001"); got != tc.want {
					s.Errorf("the claim of node %q is for %q, want %q", tc.node, got, tc.want)
				}
			}, waiting(1, tc.node), waiting(2, "lost"), leftover(1, "lost"))
		})
	}
}

// A label that cannot be queried affects only its own PersistentVolume.
func TestErrorsOfOneQuery(t *testing.T) {
	inScene(t, func(s *scene) {
		s.react("list", "nodes", func(action clienttesting.Action) (bool, runtime.Object, error) {
			refused := strings.Contains(action.(clienttesting.ListAction).GetListRestrictions().Labels.String(), "broken")
			return refused, nil, apierrors.NewInternalError(fmt.Errorf("etcd is away"))
		})
		s.pass(2*defaultInterval + defaultVolumeGrace)
		if !s.hasPV("pv-001") || s.hasPV("pv-002") {
			s.Errorf("first PersistentVolume there: %v, second: %v", s.hasPV("pv-001"), s.hasPV("pv-002"))
		}
	}, leftover(1, "broken"), leftover(2, "lost"))
}

// A few failed reads do not restart the grace period.
func TestFewFailedReads(t *testing.T) {
	t.Parallel()
	for name, node := range map[string]string{"of this node": "lost", "of another node": "alive"} {
		t.Run(name, func(t *testing.T) {
			inScene(t, func(s *scene) {
				var last time.Time
				s.react("get", "nodes", func(action clienttesting.Action) (bool, runtime.Object, error) {
					if action.(clienttesting.GetAction).GetName() == node && time.Since(last) > 4*time.Minute {
						last = time.Now()
						return true, nil, apierrors.NewInternalError(fmt.Errorf("etcd changed its leader"))
					}
					return false, nil, nil
				})
				s.pass(4*defaultInterval + defaultClaimGrace)
				if s.selected("c-002") != "" {
					s.Error("the claim waits for the node that is gone")
				}
			}, fixture.Node("alive", nil), waiting(1, "alive"), waiting(2, "lost"))
		})
	}
}

func TestFewRequestsForHealthyNodes(t *testing.T) {
	const nodes = 100
	var objects []runtime.Object
	for n := range nodes {
		name := fmt.Sprint("n", n)
		objects = append(objects, fixture.Node(name, map[string]string{"host": name}), fixture.CSINode(name, testDriver, nil), waiting(n, name))
		if n < nodes/2 {
			objects = append(objects, leftover(n, name))
		}
	}
	inScene(t, func(s *scene) {
		kinds := []string{"get nodes", "list nodes", "get csinodes"}
		s.pass(5 * time.Minute)
		before := s.count(kinds...)
		s.pass(time.Hour)
		if perSecond := float64(s.count(kinds...)-before) / 3600; perSecond > 1 {
			s.Errorf("%.1f requests a second", perSecond)
		}
		// A node that goes is found out all the same.
		for _, resource := range []string{"nodes", "csinodes"} {
			group := corev1.SchemeGroupVersion
			if resource == "csinodes" {
				group = storagev1.SchemeGroupVersion
			}
			if err := s.client.Tracker().Delete(group.WithResource(resource), "", "n0"); err != nil {
				s.Error(err)
			}
		}
		s.pass((maxPause+2)*defaultInterval + defaultVolumeGrace)
		if s.selected("c-000") != "" || s.hasPV("pv-000") {
			s.Error("what hangs on the node that went was not ended")
		}
	}, objects...)
}

// Objects that have changed on the API server are not cleaned up.
func TestOutdatedCache(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(s *scene){
		"the policy of the volume": func(s *scene) {
			pv := leftover(1, "lost")
			pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
			s.update(pv)
		},
		"the volume was made anew": func(s *scene) {
			pv := leftover(1, "lost")
			pv.UID = "p-2"
			s.update(pv)
		},
		"the volume is attached": func(s *scene) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.attached = []*storagev1.VolumeAttachment{fixture.Attachment("a", "attacher", "pv-001", "n")}
		},
		"the volume changes in this moment": func(s *scene) {
			s.react("delete", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
				pv := leftover(1, "lost")
				pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
				s.update(pv)
				return false, nil, nil
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			inScene(t, func(s *scene) {
				change(s)
				s.pass(time.Hour)
				if !s.hasPV("pv-001") || s.count("patch persistentvolumes") != 0 {
					s.Error("the volume was given up")
				}
				if told := s.told(); told != "" {
					s.Errorf("told: %s", told)
				}
			}, leftover(1, "lost"))
		})
	}
}

// update replaces the stored PersistentVolume, even with one that has another UID.
func (s *scene) update(pv *corev1.PersistentVolume) {
	s.Helper()
	if err := s.client.Tracker().Update(fakeapi.ResourceOf(pv), pv, ""); err != nil {
		s.Error(err)
	}
}

// A claim that has another selected node on the API server keeps it.
func TestOutdatedSelectedNode(t *testing.T) {
	inScene(t, func(s *scene) {
		if _, err := s.client.CoreV1().PersistentVolumeClaims("default").Update(s.Context(), waiting(1, "up"), metav1.UpdateOptions{}); err != nil {
			s.Fatal(err)
		}
		s.pass(time.Hour)
		if got := s.selected("c-001"); got != "up" {
			s.Errorf("the claim is for node %q", got)
		}
		if told := s.told(); told != "" {
			s.Errorf("told: %s", told)
		}
	}, waiting(1, "lost"))
}

// If the finalizer cannot be removed, the next round tries again. The object is deleted once.
func TestFinalizerIsRetried(t *testing.T) {
	inScene(t, func(s *scene) {
		heal := s.fails("patch", "persistentvolumes", apierrors.NewInternalError(fmt.Errorf("away")))
		s.pass(2*defaultInterval + defaultVolumeGrace)
		if !s.hasPV("pv-001") {
			s.Fatal("the finalizer has not kept the PersistentVolume")
		}

		heal()
		s.pass(2 * defaultInterval)
		if got := s.count("delete persistentvolumes"); got != 1 {
			s.Errorf("deleted %d times", got)
		}
		if s.hasPV("pv-001") {
			s.Error("the PersistentVolume is still there")
		}
		if told := s.told(); !strings.Contains(told, "Warning NodeGone") || !strings.Contains(told, "handle-pv-001") {
			s.Errorf("told: %s", told)
		}
	}, leftover(1, "lost"))
}

// The grace periods start again with each Run.
func TestRunStartsAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &scene{T: t, client: fakeapi.New(waiting(1, "lost")), recorder: record.NewFakeRecorder(10)}
		var err error
		if s.c, err = New(Config{Cache: s, Client: s.client, Clock: &cluster.ServerClock{}, Recorder: s.recorder, Driver: testDriver}); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			end := s.run()
			s.onClaim(nil, waiting(1, "lost"))
			s.pass(defaultInterval + defaultClaimGrace)
			end()
		}
		if s.selected("c-001") == "" {
			t.Error("three short terms made a long one")
		}
		end := s.run()
		s.pass(2*defaultInterval + defaultClaimGrace)
		end()
		if s.selected("c-001") != "" {
			t.Error("the claim was not given up in the end")
		}
	})
}

func TestNewChecksItsConfig(t *testing.T) {
	t.Parallel()
	good := Config{Cache: &scene{}, Client: fakeapi.New(), Clock: &cluster.ServerClock{}, Recorder: record.NewFakeRecorder(1), Driver: testDriver}
	for name, edit := range map[string]func(*Config){
		"no cache":         func(c *Config) { c.Cache = nil },
		"no client":        func(c *Config) { c.Client = nil },
		"no clock":         func(c *Config) { c.Clock = nil },
		"no recorder":      func(c *Config) { c.Recorder = nil },
		"no driver":        func(c *Config) { c.Driver = "" },
		"a negative pause": func(c *Config) { c.Interval = -1 },
		"a negative grace": func(c *Config) { c.VolumeGrace = -1 },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := good
			edit(&cfg)
			if _, err := New(cfg); err == nil {
				t.Error("no error")
			}
		})
	}
	if c, err := New(good); err != nil || c.cfg.Interval != defaultInterval || c.cfg.ClaimGrace != defaultClaimGrace || c.cfg.VolumeGrace != defaultVolumeGrace {
		t.Errorf("defaults: %v, %v", c, err)
	}
}

// A list may begin with an empty page.
func TestNodeOnALaterPage(t *testing.T) {
	inScene(t, func(s *scene) {
		s.react("list", "nodes", func(action clienttesting.Action) (bool, runtime.Object, error) {
			page := &corev1.NodeList{}
			if list, ok := action.(clienttesting.ListActionImpl); ok && list.ListOptions.Continue == "" {
				page.Continue = "more"
			} else {
				page.Items = []corev1.Node{*fixture.Node("late", map[string]string{"host": "lost"})}
			}
			return true, page, nil
		})
		s.pass(time.Hour)
		if !s.hasPV("pv-001") {
			s.Error("the volume was given up")
		}
	}, leftover(1, "lost"))
}

// A claim or PersistentVolume whose check panics does not affect the others.
func TestPanicOfACandidate(t *testing.T) {
	objects := []runtime.Object{waiting(1, "bad"), waiting(2, "lost"), leftover(1, "bad"), leftover(2, "lost")}
	inScene(t, func(s *scene) {
		s.react("get", "nodes", func(action clienttesting.Action) (bool, runtime.Object, error) {
			if action.(clienttesting.GetAction).GetName() == "bad" {
				panic("a node")
			}
			return false, nil, nil
		})
		bad := objects[2].(interface{ GetName() string }).GetName()
		s.react("get", "persistentvolumes", func(action clienttesting.Action) (bool, runtime.Object, error) {
			if action.(clienttesting.GetAction).GetName() == bad {
				panic("a volume")
			}
			return false, nil, nil
		})
		s.pass(2*defaultInterval + defaultVolumeGrace)
		if got := s.count("update persistentvolumeclaims"); got != 1 {
			s.Errorf("%d claims were written, want 1", got)
		}
		if got := s.count("delete persistentvolumes"); got != 1 {
			s.Errorf("%d PersistentVolumes were deleted, want 1", got)
		}
	}, objects...)
}

func TestFinalizerIsRemovedWithUpdateIfPatchIsDenied(t *testing.T) {
	pv := leftover(1, "lost")
	pv.DeletionTimestamp = new(metav1.Now())
	inScene(t, func(s *scene) {
		s.fails("patch", "persistentvolumes", apierrors.NewForbidden(corev1.Resource("persistentvolumes"), pv.Name, errors.New("no rule")))
		s.react("create", "selfsubjectaccessreviews", func(action clienttesting.Action) (bool, runtime.Object, error) {
			review := action.(clienttesting.CreateAction).GetObject().(*authorizationv1.SelfSubjectAccessReview)
			review.Status.Allowed = review.Spec.ResourceAttributes.Verb != "patch"
			return true, review, nil
		})
		s.pass(2*defaultInterval + defaultVolumeGrace)

		if got := s.count("update persistentvolumes"); got != 1 {
			s.Errorf("%d updates, want one", got)
		}
		if s.hasPV(pv.Name) {
			s.Error("the PersistentVolume is still there")
		}
	}, pv)
}
