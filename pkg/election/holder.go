package election

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"regexp"
	"strings"
)

// Holder identifies a process in leases. The zero value means no process.
//
// The identity is "<pod>_<random>", as in most controllers. Names of pods have no "_". The random part differs between
// processes, so that no two have the same identity.
type Holder struct {
	pod string
	// lock identifies the process lock that this process holds, empty if none. It is the first half of the random part.
	lock   string
	random string
}

// NewHolder returns the Holder of this process, and tries to acquire the process lock of the driver in the pod. Call it
// once per driver. pod is the result of PodName; podUID may be empty.
//
// At most one process of the pod holds the process lock, and the kernel releases it when that process ends. So all
// earlier holders of the lock are dead; see Replaces. If the lock cannot be acquired, NewHolder returns an error and a
// valid Holder, which replaces no other.
func NewHolder(driver, pod, podUID string) (Holder, error) {
	h := Holder{pod: pod, random: randomHex()}
	lock, err := acquireProcessLock("csi-provisioner-" + digest(driver, cmp.Or(podUID, pod)))
	if err != nil {
		return h, fmt.Errorf("acquire the process lock of the pod: %w", err)
	}
	h.lock = digest(lock)
	return h, nil
}

// Identity returns the holderIdentity for leases.
func (h Holder) Identity() string {
	if h.lock == "" {
		return h.pod + "_" + h.random
	}
	return h.pod + "_" + h.lock + "-" + h.random
}

// ourIdentity matches the results of Identity. external-provisioner uses the hostname, and most other controllers add
// "_" and a UUID to it.
var ourIdentity = regexp.MustCompile(`^[^_]*_([0-9a-f]{16}-)?[0-9a-f]{16}$`)

// isOurIdentity reports whether a holderIdentity is that of a process of this program, in any release.
func isOurIdentity(identity string) bool { return ourIdentity.MatchString(identity) }

// Pod returns the part of the identity before "_".
func (h Holder) Pod() string { return h.pod }

// Replaces reports whether identity is that of an earlier process that held the process lock of this one. That process
// is dead, so its leases can be taken over before they expire.
func (h Holder) Replaces(identity string) bool {
	return h.lock != "" && strings.HasPrefix(identity, h.pod+"_"+h.lock+"-") && identity != h.Identity()
}

// digest returns 16 hexadecimal digits of a hash of the words.
func digest(words ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(words, "\x00")))
	return hex.EncodeToString(sum[:8])
}

// randomHex returns 16 random hexadecimal digits.
func randomHex() string {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}

// LeaseName returns the name of the lease for a lock: every character outside [a-zA-Z0-9-] becomes "-", and a name that
// ends with "-" gets an "X". Other versions of external-provisioner use the same name, which a rolling upgrade depends
// on.
func LeaseName(lock string) string {
	name := strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' {
			return r
		}
		return '-'
	}, lock)
	if strings.HasSuffix(name, "-") {
		name += "X"
	}
	return name
}

// EventComponent returns the source component of leader election events. pod is Holder.Pod.
func EventComponent(lock, pod string) string { return lock + "/" + pod }

// PodName returns the name of the pod for NewHolder: the first argument that is not empty, sanitized like a lease name.
// podName is from the environment, tokenPod from the bound service account token. The hostname comes last, because
// replicas with host networking or a fixed hostname may share it.
func PodName(podName, tokenPod, hostname string) string {
	return LeaseName(cmp.Or(podName, tokenPod, hostname))
}
