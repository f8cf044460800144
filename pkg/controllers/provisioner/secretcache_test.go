package provisioner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// lockedDriver passes a call on to the scripted driver only if it has the current password.
type lockedDriver struct {
	*scripted
	lock     sync.Mutex
	password string
	refusal  codes.Code
	// log has the method and the password of each call, such as "create old".
	log []string
	// checkTime is how long the driver takes to refuse a password.
	checkTime time.Duration
}

func (d *lockedDriver) authenticate(method string, secrets map[string]string) error {
	d.lock.Lock()
	d.log = append(d.log, method+" "+secrets["key"])
	isRight, refusal, checkTime := secrets["key"] == d.password, d.refusal, d.checkTime
	d.lock.Unlock()
	if isRight {
		return nil
	}
	time.Sleep(checkTime)
	return status.Error(refusal, "wrong password")
}

func (d *lockedDriver) CreateVolume(ctx context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	if err := d.authenticate("create", req.GetSecrets()); err != nil {
		return nil, err
	}
	return d.scripted.CreateVolume(ctx, req)
}

func (d *lockedDriver) DeleteVolume(ctx context.Context, req *csi.DeleteVolumeRequest) error {
	if err := d.authenticate("delete", req.GetSecrets()); err != nil {
		return err
	}
	return d.scripted.DeleteVolume(ctx, req)
}

// cachingWorld has an instance with a cache of Secrets, and a driver whose password is "old" at first.
type cachingWorld struct {
	*world
	locked *lockedDriver
	reads  atomic.Int32
}

// longTTL outlasts each time limit of an operation, so that no test passes because an entry has expired.
const longTTL = 100 * time.Hour

func withSecretCache(ttl time.Duration, test func(w *cachingWorld)) func(*testing.T, *world) {
	return func(_ *testing.T, plain *world) {
		w := &cachingWorld{world: plain, locked: &lockedDriver{scripted: plain.driver, password: "old"}}
		w.cfg.Driver = w.locked
		w.secretTTL, w.secretEntries = ttl, 2
		w.silent = true
		w.withSecret()
		w.putSecret("old")
		w.countReads(nil)
		w.restart()
		test(w)
	}
}

// countReads counts the reads of Secrets, and lets fail decide on all requests if it isn't nil.
func (w *cachingWorld) countReads(fail func(verb, resource, name string) error) {
	w.api.failing(func(verb, resource, name string) error {
		if resource == "secrets" {
			w.reads.Add(1)
		}
		if fail == nil {
			return nil
		}
		return fail(verb, resource, name)
	})
}

// rotate changes the password to "new" in the Secret and in the driver, which refuses the old one with the code.
func (w *cachingWorld) rotate(refusal codes.Code) {
	w.putSecret("new")
	w.locked.lock.Lock()
	defer w.locked.lock.Unlock()
	w.locked.password, w.locked.refusal = "new", refusal
}

// provision gives each claim a bound volume, which also fills the cache.
func (w *cachingWorld) provision(names ...string) {
	w.Helper()
	for _, name := range names {
		w.claim(name)
	}
	w.pass(time.Second)
	for _, name := range names {
		if w.pv("pvc-uid-of-"+name) == nil {
			w.Fatalf("claim %s has no volume: %q", name, w.events.having("Warning"))
		}
		w.bind(name)
	}
}

// release deletes the claim if it exists, and releases its PersistentVolume if that exists.
func (w *cachingWorld) release(name string) {
	w.Helper()
	if claim := w.live(name); claim != nil {
		w.remove(claim)
	}
	if pv := w.pv("pvc-uid-of-" + name); pv != nil {
		w.phase(pv.Name, corev1.VolumeReleased)
	}
}

// wantCalls compares the driver's calls since the last comparison.
func (w *cachingWorld) wantCalls(want ...string) {
	w.Helper()
	w.locked.lock.Lock()
	defer w.locked.lock.Unlock()
	if diff := cmp.Diff(want, w.locked.log); diff != "" {
		w.Errorf("calls (-want +got):\n%s", diff)
	}
	w.locked.log = nil
}

func (w *cachingWorld) wantReads(want int) {
	w.Helper()
	if got := int(w.reads.Load()); got != want {
		w.Errorf("%d reads of Secrets, want %d", got, want)
	}
}

func (w *cachingWorld) wantVolumes(want int) {
	w.Helper()
	if got := w.driver.volumeCount(); got != want {
		w.Errorf("%d volumes, want %d: %q", got, want, w.events.having("Warning"))
	}
}

// errorCodes returns the error codes of gRPC that the filter accepts.
func errorCodes(filter func(codes.Code) bool) (accepted []codes.Code) {
	for code := codes.Canceled; code <= codes.Unauthenticated; code++ {
		if filter(code) {
			accepted = append(accepted, code)
		}
	}
	return accepted
}

func anyCode(codes.Code) bool { return true }

func isFinalCode(code codes.Code) bool {
	return outcome.OfCreate(status.Error(code, ""), false) == outcome.Failed
}

func TestSecretIsReadOnceForManyVolumes(t *testing.T) {
	t.Parallel()
	const volumes = 50
	for ttl, reads := range map[time.Duration]int{0: 2 * volumes, time.Hour: 1} {
		t.Run(ttl.String(), func(t *testing.T) {
			inWorld(t, nil, withSecretCache(ttl, func(w *cachingWorld) {
				var names []string
				for i := range volumes {
					names = append(names, fmt.Sprint("c", i))
				}
				w.provision(names...)
				w.wantCalls(slices.Repeat([]string{"create old"}, volumes)...)
				for _, name := range names {
					w.release(name)
				}
				w.pass(time.Minute)
				w.wantCalls(slices.Repeat([]string{"delete old"}, volumes)...)
				w.wantVolumes(0)
				w.wantReads(reads)
			}))
		})
	}
}

func TestUseDoesNotProlongACachedSecret(t *testing.T) {
	inWorld(t, nil, withSecretCache(time.Minute, func(w *cachingWorld) {
		w.provision("first")
		w.pass(50 * time.Second)
		w.putSecret("new")
		w.provision("second")
		w.pass(10 * time.Second)
		w.rotate(codes.Internal)
		w.provision("third")
		w.wantCalls("create old", "create old", "create new")
	}))
}

func TestLeastRecentlyUsedSecretIsDropped(t *testing.T) {
	inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
		w.put(fixture.Class("fast").UID("class-1").Provisioner(driverName).
			Parameter("csi.storage.k8s.io/provisioner-secret-name", "s").
			Parameter("csi.storage.k8s.io/provisioner-secret-namespace", "${pvc.namespace}").Obj())
		// Each tenant has a Secret of the same name, and the cache has room for two.
		for i, tenant := range []string{"a", "b", "a", "c", "a", "b"} {
			w.put(&corev1.Secret{Namespace: tenant, Name: "s", Data: map[string][]byte{"key": fmt.Append(nil, tenant, i)}})
			claim := fixture.Claim(fmt.Sprint("c", i)).UID(fmt.Sprint("uid-", i)).Class("fast").For(driverName).Obj()
			claim.Namespace = tenant
			w.locked.refusal = codes.OK // Any password is accepted.
			w.put(claim)
			w.pass(time.Second)
		}
		w.wantCalls("create a0", "create b1", "create a0", "create c3", "create a0", "create b5")
	}))
}

func TestMissingSecretIsNotCached(t *testing.T) {
	inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
		w.remove(fixture.Secret("default", "s", nil))
		w.claim("c")
		w.pass(time.Second / 2)
		w.wantCalls()
		w.putSecret("old")
		w.pass(time.Second)
		w.wantCalls("create old")
	}))
}

// The first poll of the Secret comes only after these retries.
func TestRefusedSecretIsReadAgainForTheNextRetry(t *testing.T) {
	t.Parallel()
	for _, code := range []codes.Code{codes.Unauthenticated, codes.PermissionDenied} {
		t.Run(code.String()+" from CreateVolume", func(t *testing.T) {
			inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
				w.provision("first")
				w.rotate(code)
				w.claim("c")
				w.pass(time.Second)
				w.wantCalls("create old", "create old", "create new")
				w.wantVolumes(2)
			}))
		})
		t.Run(code.String()+" from DeleteVolume", func(t *testing.T) {
			inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
				w.provision("c")
				w.rotate(code)
				w.release("c")
				w.pass(time.Minute)
				w.wantCalls("create old", "delete old", "delete new")
				w.wantVolumes(0)
			}))
		})
		t.Run(code.String()+" from cleanup", func(t *testing.T) {
			inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
				w.driver.answers(answer{after: time.Second / 2, edit: func(v *csi.Volume) { v.CapacityBytes = 1 }})
				w.claim("c")
				w.pass(0)
				w.rotate(code)
				w.pass(time.Second)
				w.wantCalls(append([]string{"create old"}, slices.Repeat([]string{"delete old"}, cleanupTries)...)...)
				w.pass(time.Second)
				w.wantCalls("create new")
			}))
		})
	}
}

func TestLateRefusalKeepsANewerSecret(t *testing.T) {
	inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
		w.provision("first")
		w.rotate(codes.Unauthenticated)
		w.locked.checkTime = 5 * time.Second
		w.claim("slow")
		w.pass(0)
		w.locked.checkTime = 0
		w.claim("quick")
		w.pass(10 * time.Second)
		w.wantCalls("create old", "create old", "create old", "create new", "create new")
		w.wantReads(2)
	}))
}

func TestDeletionOutlastsAnOutdatedSecret(t *testing.T) {
	t.Parallel()
	for _, code := range errorCodes(anyCode) {
		t.Run(code.String(), func(t *testing.T) {
			inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
				w.provision("c")
				w.rotate(code)
				w.release("c")
				w.pass(10 * time.Second)
				w.wantCalls("create old", "delete old", "delete new")
				w.wantReads(2)
				w.wantVolumes(0)
			}))
		})
	}
}

// A failure doesn't drop the entry, which is the last chance after an uninstall.
func TestRetriedDeletionUsesTheCachedSecretIfItIsGone(t *testing.T) {
	inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
		w.provision("c")
		w.remove(fixture.Secret("default", "s", nil))
		w.deleteAnswers(final)
		w.release("c")
		w.pass(10 * time.Second)
		w.wantCalls("create old", "delete old", "delete old")
		w.wantReads(2)
		w.wantVolumes(0)
	}))
}

// After the crash, the backend is away for longer than the settling time, and the password is then rotated.
func TestCrashAndRotationLeakNothing(t *testing.T) {
	t.Parallel()
	for _, code := range errorCodes(anyCode) {
		t.Run(code.String(), func(t *testing.T) {
			inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
				w.driver.answers(madeInBad)
				claim := w.claim("c")
				w.pass(100 * time.Millisecond)
				w.die()
				w.remove(claim)
				w.driver.answers(always(away)...)
				w.start()
				w.pass(time.Minute)

				w.rotate(code)
				w.driver.answers()
				w.pass(w.cfg.RetryMax)
				w.release("c")
				w.pass(w.cfg.RetryMax)
				w.wantVolumes(0)
			}))
		})
	}
}

// The call with the cached Secret is sent for a living claim, and its answer arrives for an orphaned operation.
func TestErrorWithACachedSecretDoesNotEndAnOrphan(t *testing.T) {
	t.Parallel()
	for _, code := range errorCodes(isFinalCode) {
		t.Run(code.String(), func(t *testing.T) {
			inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
				w.driver.answers(answer{code: codes.Unavailable, made: true})
				w.claim("c")
				w.pass(0)
				w.rotate(code)
				w.locked.checkTime = 5 * time.Second
				w.pass(2 * time.Second)
				w.wantCalls("create old", "create old")

				w.release("c")
				w.pass(time.Minute)
				w.release("c")
				w.pass(time.Minute)
				w.wantCalls("create new", "delete new")
				w.wantVolumes(0)
			}))
		})
	}
}

func TestErrorWithACurrentSecretEndsAnOrphan(t *testing.T) {
	inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
		w.driver.answers(append([]answer{noAnswer}, always(final)...)...)
		w.claim("c")
		w.pass(0)
		w.release("c")
		w.pass(time.Hour)
		w.calls(0, 0, 1, 3, 7, 15, 31)
		if got := counted(w.T, w.c.metrics.reported.WithLabelValues(string(provisioning.ReportFailed))); got != 1 {
			w.Errorf("%v reports, want 1", got)
		}
	}))
}

// The driver has accepted the cached Secret, so another call would only create the volume again.
func TestErasedVolumeEndsAnOrphanWithACachedSecret(t *testing.T) {
	inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
		w.driver.answers(away, answer{after: 5 * time.Second, edit: func(v *csi.Volume) { v.CapacityBytes = 1 }})
		w.claim("c")
		w.pass(2 * time.Second)
		w.release("c")
		w.pass(time.Hour)
		w.wantCalls("create old", "create old", "delete old")
		w.wantVolumes(0)
	}))
}

// InvalidArgument would otherwise pause the claim, and any final error would allow another request.
func TestOpenOperationReadsItsSecretAfterAFinalError(t *testing.T) {
	t.Parallel()
	for _, code := range errorCodes(isFinalCode) {
		t.Run(code.String(), func(t *testing.T) {
			inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
				w.driver.answers(madeInBad)
				w.claim("c")
				w.pass(0)
				w.rotate(code)
				w.pass(5 * time.Second)
				w.wantCalls("create old", "create old", "create new")
				w.wantTold(0, "retries will be delayed")
			}))
		})
	}
}

func TestOpenOperationKeepsReadingItsSecretWhileErrorsAreFinal(t *testing.T) {
	inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
		w.driver.answers(madeInBad, final, final)
		w.claim("c")
		w.pass(4 * time.Second)
		w.wantCalls("create old", "create old", "create old")
		w.rotate(codes.Internal)
		w.pass(5 * time.Second)
		w.wantCalls("create new")
	}))
}

func TestSlowCreationUsesTheCachedSecret(t *testing.T) {
	inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
		w.driver.answers(madeInBad, aborted, away)
		w.claim("c")
		w.pass(10 * time.Second)
		w.wantCalls(slices.Repeat([]string{"create old"}, 4)...)
		w.wantReads(1)
	}))
}

func TestUninstallThatDeletesTheSecretFirstLeaksNothing(t *testing.T) {
	t.Parallel()
	for name, script := range map[string][]answer{
		"after a timeout":             {madeInBad},
		"after a final error":         {madeInBad, final},
		"with final errors afterward": append([]answer{madeInBad}, slices.Repeat([]answer{final}, 7)...),
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
				w.provision("bound")
				w.driver.answers(script...)
				w.claim("c")
				w.pass(time.Duration(min(len(script), 2)-1) * time.Second)
				w.wantVolumes(2)

				w.remove(fixture.Secret("default", "s", nil))
				w.release("bound")
				w.release("c")
				w.pass(w.cfg.RetryMax)
				w.release("c")
				w.pass(w.cfg.RetryMax)
				w.wantVolumes(0)
			}))
		})
	}
}

func TestCleanupOfARejectedPVOutlastsARotation(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change func(*cachingWorld)
		calls  []string
		reads  int
	}{
		"no rotation": {func(*cachingWorld) {}, []string{"create old", "delete old"}, 1},
		"a rotation":  {func(w *cachingWorld) { w.rotate(codes.Internal) }, []string{"create old", "delete old", "delete new"}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
				w.countReads(refuseWrites("persistentvolumes"))
				w.claim("c")
				w.pass(time.Second)
				tc.change(w)
				w.release("c")
				w.pass(w.cfg.RetryMax)
				w.wantCalls(tc.calls...)
				w.wantVolumes(0)
				w.wantReads(tc.reads)
			}))
		})
	}
}

func TestEachReadReplacesTheCachedSecret(t *testing.T) {
	t.Parallel()
	for reader, tc := range map[string]struct {
		code codes.Code
		wait time.Duration
	}{
		"the poller":     {codes.Internal, 25 * time.Second},
		"a paused claim": {codes.InvalidArgument, 2 * time.Second},
	} {
		t.Run(reader, func(t *testing.T) {
			inWorld(t, nil, withSecretCache(longTTL, func(w *cachingWorld) {
				w.provision("first")
				w.rotate(tc.code)
				w.claim("c")
				w.pass(tc.wait)
				w.wantVolumes(2)
			}))
		})
	}
}

func TestFailedReadKeepsTheCachedSecretUntilItExpires(t *testing.T) {
	t.Parallel()
	secrets := schema.GroupResource{Resource: "secrets"}
	for name, readErr := range map[string]error{
		"deleted":     apierrors.NewNotFound(secrets, "s"),
		"forbidden":   apierrors.NewForbidden(secrets, "s", errors.New("no")),
		"unreachable": errors.New("connection refused"),
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, withSecretCache(2*time.Minute, func(w *cachingWorld) {
				w.failAlways(answer{code: codes.InvalidArgument}, "paused")
				w.claim("paused")
				w.pass(0)
				w.countReads(func(_, resource, _ string) error {
					if resource == "secrets" {
						return readErr
					}
					return nil
				})
				w.pass(time.Minute)
				if w.reads.Load() < 2 {
					w.Fatal("no read has failed")
				}
				w.provision("early")
				w.pass(time.Minute)
				w.claim("late")
				w.pass(time.Second)
				w.wantVolumes(1)
			}))
		})
	}
}
