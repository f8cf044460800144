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

// Holder identifies a process as the holder of Leases. The zero value identifies no process.
//
// The identity has the form "<pod>_<random>", as in most controllers. A pod's name can't contain
// "_". The random part keeps any two processes from having the same identity.
type Holder struct {
	pod string
	// lock identifies the process lock (see NewHolder), or is empty if this process doesn't hold
	// it. In the identity, it comes before the random digits.
	lock string
	// random has 16 hexadecimal digits. If the pod's UID is known, the first of them are its digest.
	random string
}

// NewHolder returns the Holder of this process, and tries to acquire the pod's process lock for the
// driver. Call it once per driver. pod is the result of PodName, and podUID may be empty.
//
// At most one process in the pod holds the process lock, and the kernel releases it when that
// process ends. All earlier holders of the lock are therefore dead, which Replaces relies on. If
// the lock can't be acquired, NewHolder returns an error and a valid Holder that replaces no other.
func NewHolder(driver, pod, podUID string) (Holder, error) {
	h := Holder{pod: pod, random: withPodDigest(randomHex(), podUID)}
	lock, err := acquireProcessLock("csi-provisioner-" + digest(driver, cmp.Or(podUID, pod)))
	if err != nil {
		return h, fmt.Errorf("acquire the process lock of the pod: %w", err)
	}
	h.lock = digest(lock)
	return h, nil
}

// Identity returns the holderIdentity that this process writes into Leases.
func (h Holder) Identity() string {
	if h.lock == "" {
		return h.pod + "_" + h.random
	}
	return h.pod + "_" + h.lock + "-" + h.random
}

// ourIdentity matches the results of Identity. external-provisioner uses the hostname instead, and
// most other controllers append "_" and a UUID to the hostname. The groups are the pod and the random part.
var ourIdentity = regexp.MustCompile(`^([^_]*)_(?:[0-9a-f]{16}-)?([0-9a-f]{16})$`)

// isOurIdentity reports whether a holderIdentity belongs to any release of this program.
func isOurIdentity(identity string) bool { return ourIdentity.MatchString(identity) }

// Pod returns the part of the identity before "_".
func (h Holder) Pod() string { return h.pod }

// Replaces reports whether identity belongs to an earlier process that held the same process lock.
// That process is dead, so its Leases can be taken over before they expire.
func (h Holder) Replaces(identity string) bool {
	return h.lock != "" && strings.HasPrefix(identity, h.pod+"_"+h.lock+"-") && identity != h.Identity()
}

// podDigits is the number of digits of an identity's random part that stand for the pod's UID.
const podDigits = 8

// withPodDigest replaces the first random digits with a digest of the pod's UID, if that is known.
// The identity thus keeps the form by which earlier releases recognize this program.
func withPodDigest(random, podUID string) string {
	if podUID == "" {
		return random
	}
	return digest(podUID)[:podDigits] + random[podDigits:]
}

// samePodUID reports whether two identities belong to processes of the same pod, by its name and
// its UID. Unlike Replaces, it doesn't prove that either process is dead.
func samePodUID(a, b string) bool {
	first, second := ourIdentity.FindStringSubmatch(a), ourIdentity.FindStringSubmatch(b)
	return first != nil && second != nil && first[1] == second[1] && first[2][:podDigits] == second[2][:podDigits]
}

// digest returns 16 hexadecimal digits of a hash of the words.
func digest(words ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(words, "\x00")))
	return hex.EncodeToString(sum[:8])
}

// randomHex returns 16 random hexadecimal digits.
func randomHex() string {
	var b [8]byte
	_, _ = rand.Read(b[:]) // Read never returns an error.
	return hex.EncodeToString(b[:])
}

// LeaseName returns the name of the Lease for Config.Lock. Every character outside [a-zA-Z0-9-]
// becomes "-", and "X" is appended to a name that ends with "-". external-provisioner uses the same
// name, which a rolling upgrade depends on.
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

// PodName returns the pod's name for NewHolder. That is the first argument that isn't empty,
// sanitized like the name of a Lease. podName comes from the environment, and tokenPod from the
// bound service account token. The hostname is the last resort, because replicas with host
// networking or a fixed hostname may share it.
func PodName(podName, tokenPod, hostname string) string {
	return LeaseName(cmp.Or(podName, tokenPod, hostname))
}
