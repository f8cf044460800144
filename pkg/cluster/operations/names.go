package operations

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	coordinationv1 "k8s.io/api/coordination/v1"
	validcontent "k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// hashOf returns a hash of the name as 16 hexadecimal digits, which fit into a name or a label.
func hashOf(name string) string {
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:8])
}

// names derives the names and labels of the numbered Leases in which CreateVolume operations are
// recorded.
type names struct {
	// lease is the name of the leader election Lease.
	lease string
	// driver is the name of the CSI driver.
	driver string
	// node is the sidecar's node with --node-deployment. Otherwise it is empty.
	node string
}

// prefix returns the name of a Lease without its number. It converts to lowercase, because
// the API server requires that and a driver's name may contain uppercase letters.
func (n names) prefix() string {
	if n.node == "" {
		return strings.ToLower(n.lease) + "-op-"
	}
	return strings.ToLower(n.lease) + "-" + hashOf(n.node) + "-op-"
}

// leaseName returns the name of the Lease with the given number.
func (n names) leaseName(number int) string { return n.prefix() + strconv.Itoa(number) }

// leaseNumber is the reverse of leaseName. It returns false for the name of any other Lease.
func (n names) leaseNumber(name string) (int, bool) {
	digits, ok := strings.CutPrefix(name, n.prefix())
	if !ok {
		return 0, false
	}
	number, err := strconv.Atoi(digits)
	return number, err == nil && number >= 0 && n.leaseName(number) == name
}

// labels returns the labels that identify the Leases of this driver and of its node, if any.
func (n names) labels() map[string]string {
	driver := n.driver
	if len(validcontent.IsLabelValue(driver)) > 0 {
		driver = hashOf(driver)
	}
	result := map[string]string{wellknown.LabelOperationsOf: driver}
	if n.node != "" {
		result[wellknown.LabelOperationsNode] = hashOf(n.node)
	}
	return result
}

func (n names) selector() string { return labels.SelectorFromSet(n.labels()).String() }

// owns reports whether the Lease has the labels of this driver and node.
func (n names) owns(lease *coordinationv1.Lease) bool {
	for key, value := range n.labels() {
		if lease.Labels[key] != value {
			return false
		}
	}
	return true
}

// validate returns an error if the API server would refuse the names.
func (n names) validate() error {
	name := n.leaseName(maxLeases)
	if msgs := validation.IsDNS1123Subdomain(name); len(msgs) > 0 {
		return fmt.Errorf("%q is not a valid name of a Lease: %s", name, strings.Join(msgs, "; "))
	}
	return nil
}
