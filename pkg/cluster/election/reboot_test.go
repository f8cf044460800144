package election

import (
	"encoding/json"
	"regexp"
	"slices"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

// These are the durations that OpenShift's operators set.
const (
	longLease    = 137 * time.Second
	longDeadline = 107 * time.Second
	longRetry    = 26 * time.Second
)

// processOf returns the identity of a new process in a pod, with a process lock of its own.
func processOf(pod, podUID string) string {
	return Holder{pod: pod, lock: randomHex(), random: withPodDigest(randomHex(), podUID)}.Identity()
}

// onKernel returns a contender with long durations, on a kernel that started at the given time.
func onKernel(t *testing.T, s *leaseServer, identity string, started time.Time) *contender {
	t.Helper()
	c := newContender(t, s, identity)
	c.cfg.LeaseDuration, c.cfg.RenewDeadline, c.cfg.RetryPeriod = longLease, longDeadline, longRetry
	c.standby.kernelStart = func() time.Time { return started }
	return c
}

func TestLeaseFromBeforeARebootExpiresEarly(t *testing.T) {
	t.Parallel()
	const uid, second = "uid-1", time.Second
	for name, tc := range map[string]struct {
		holder, successor string
		// These times count from the holder's last renewal. Without boot, the kernel's start is unknown.
		boot, start time.Duration
		// want is how long the successor waits.
		want time.Duration
	}{
		"a slow reboot":  {processOf("csi-0", uid), processOf("csi-0", uid), 30 * second, 60 * second, 0},
		"a quick reboot": {processOf("csi-0", uid), processOf("csi-0", uid), 5 * second, 20 * second, 19 * second},
		"the holder had no process lock": {
			"csi-0_" + withPodDigest(randomHex(), uid), processOf("csi-0", uid), 30 * second, 60 * second, 0,
		},

		"another pod of that name":      {processOf("csi-0", "uid-2"), processOf("csi-0", uid), 30 * second, 60 * second, longLease},
		"a pod with another name":       {processOf("csi-1", uid), processOf("csi-0", uid), 30 * second, 60 * second, longLease},
		"the pod's UID is unknown":      {processOf("csi-0", ""), processOf("csi-0", ""), 30 * second, 60 * second, longLease},
		"an earlier release":            {processOf("csi-0", ""), processOf("csi-0", uid), 30 * second, 60 * second, longLease},
		"external-provisioner":          {"csi-0", processOf("csi-0", uid), 30 * second, 60 * second, longLease},
		"renewed after the boot":        {processOf("csi-0", uid), processOf("csi-0", uid), -second, 60 * second, longLease},
		"the kernel's start is unknown": {processOf("csi-0", uid), processOf("csi-0", uid), 0, 60 * second, longLease},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withServer(t, func(t *testing.T, s *leaseServer) {
				s.take(tc.holder, int32(longLease/second))
				var boot time.Time
				if tc.boot != 0 {
					boot = time.Now().Add(tc.boot)
				}
				time.Sleep(tc.start)

				c := onKernel(t, s, tc.successor, boot).start(t)
				if took := within(t, 2*longLease, "the successor leads", c.leads); took.Round(second) != tc.want {
					t.Errorf("the successor leads after %s, want %s", took, tc.want)
				}
				c.stop(t)
			})
		})
	}
}

// A clone of the leader's virtual machine starts the same pod on a new kernel, while the leader lives.
func TestLivingTwinKeepsItsLease(t *testing.T) {
	t.Parallel()
	for _, sinceRenewal := range []time.Duration{2 * time.Second, longRetry - time.Second} {
		withServer(t, func(t *testing.T, s *leaseServer) {
			leader := onKernel(t, s, processOf("csi-0", "uid"), time.Now().Add(-time.Hour)).start(t)
			within(t, time.Second, "the first process leads", leader.leads)
			time.Sleep(sinceRenewal)
			clone := onKernel(t, s, processOf("csi-0", "uid"), time.Now().Add(-time.Second)).start(t)

			// The next renewal is slow. After it, the Lease outlasts an outage as any other does.
			for _, outage := range []time.Duration{longRetry*3/2 - sinceRenewal - time.Second, longDeadline - longRetry} {
				s.freeze(true, "update")
				time.Sleep(outage)
				s.freeze(false, "update")
				time.Sleep(time.Second)
			}
			time.Sleep(10 * time.Minute)
			if slices.Contains(s.tries(), "update "+clone.cfg.Identity) {
				t.Errorf("a clone that started %s after a renewal has tried to take the Lease", sinceRenewal)
			}
			if !leader.leads() {
				t.Error("the first process no longer leads")
			}
			clone.stop(t)
			leader.stop(t)
		})
	}
}

func TestLeaseWithoutARenewalIsNotFromBeforeAReboot(t *testing.T) {
	t.Parallel()
	lease := &coordinationv1.Lease{Spec: coordinationv1.LeaseSpec{HolderIdentity: new(processOf("csi-0", "uid"))}}
	for _, lease := range []*coordinationv1.Lease{nil, lease} {
		if heldBeforeReboot(lease, processOf("csi-0", "uid"), time.Now()) {
			t.Errorf("%v counts as held before a reboot", lease)
		}
	}
}

// A later release must derive the same digest, and an earlier one must recognize the identity.
func TestIdentityFormat(t *testing.T) {
	t.Parallel()
	const uid = "0b9c7d2e-6f41-4a58-9d3b-7e1f2a4c5d60"
	holder := Holder{pod: "csi-0", lock: "1111111111111111", random: withPodDigest("0123456789abcdef", uid)}
	stored, err := json.Marshal(coordinationv1.LeaseSpec{HolderIdentity: new(holder.Identity())})
	if err != nil {
		t.Fatal(err)
	}
	golden.Compare(t, "testdata/holder-pod-digest.json", string(stored)+"\n")

	first, _ := NewHolder(randomHex(), "csi-0", uid)
	second := Holder{pod: "csi-0", random: withPodDigest(randomHex(), uid)}
	released := regexp.MustCompile(`^[^_]*_([0-9a-f]{16}-)?[0-9a-f]{16}$`)
	for _, identity := range []string{first.Identity(), second.Identity()} {
		if !released.MatchString(identity) {
			t.Errorf("releases without the digest take %q for another program", identity)
		}
		if !samePodUID(identity, holder.Identity()) || identity == holder.Identity() {
			t.Errorf("%q is not another process in the pod of %q", identity, holder.Identity())
		}
	}
}
