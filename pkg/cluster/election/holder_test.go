package election

import (
	"testing"
)

// holderWithoutLock returns a Holder without the process lock.
func holderWithoutLock(pod string) Holder { return Holder{pod: pod, random: randomHex()} }

// A Holder replaces only earlier holders of its process lock.
func TestReplaces(t *testing.T) {
	t.Parallel()
	h := Holder{pod: "csi-0", lock: "1111", random: "a"}
	for identity, want := range map[string]bool{
		"csi-0_1111-b": true,
		h.Identity():   false,
		"csi-0_2222-b": false, // another boot, network namespace, driver or pod of the name
		"csi-0_b":      false, // it had no lock: it may be alive
		"csi-0":        false, // of an older version
		"csi-1_1111-b": false,
		"":             false,
	} {
		if got := h.Replaces(identity); got != want {
			t.Errorf("%s replaces %q: %v, want %v", h.Identity(), identity, got, want)
		}
		if without := holderWithoutLock("csi-0"); without.Replaces(identity) {
			t.Errorf("%s, without the lock, replaces %q", without.Identity(), identity)
		}
	}
	if (Holder{}).Replaces("_-") {
		t.Error("nobody replaces anybody")
	}
}

func TestLeaseName(t *testing.T) {
	t.Parallel()
	for lock, want := range map[string]string{
		"mock.csi.test":       "mock-csi-test",
		"ebs.csi.aws.com":     "ebs-csi-aws-com",
		"example.com/driver":  "example-com-driver",
		"under_score.example": "under-score-example",
		"ends.with.":          "ends-with-X",
		"already-":            "already-X",
		"Upper-Case9":         "Upper-Case9",
		"ü.example":           "--example",
	} {
		if got := LeaseName(lock); got != want {
			t.Errorf("LeaseName(%q) = %q, want %q", lock, got, want)
		}
	}
}

func TestPodName(t *testing.T) {
	t.Parallel()
	tests := map[string]struct{ podName, tokenPod, hostname, want string }{
		"the pod's name from the environment comes first": {"p-0.x", "t", "h", "p-0-x"},
		"then the pod of the token":                       {"", "t-1", "h", "t-1"},
		"then the hostname":                               {"", "", "node1.example.com", "node1-example-com"},
		"nothing is nothing":                              {},
	}
	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := PodName(tc.podName, tc.tokenPod, tc.hostname); got != tc.want {
				t.Errorf("PodName = %q, want %q", got, tc.want)
			}
		})
	}
	if got, want := EventComponent("mock.csi.test", "h"), "mock.csi.test/h"; got != want {
		t.Errorf("EventComponent = %q, want %q", got, want)
	}
}
