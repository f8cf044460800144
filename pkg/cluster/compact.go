package cluster

import (
	"strconv"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
)

// compact is the beginning of each compact form. It has the metadata that the informer needs, and all
// strings that differ from object to object.
type compact struct {
	fields packed
	// version is the resource version. It isn't among the fields, so that they stay the same through
	// most changes of the object; see shareFields.
	version uint64
}

// These are the indexes of the fields that all compact forms have.
const (
	fieldKey = iota
	fieldPVName
	fieldUID
	// fieldTextVersion is the resource version if that isn't an ordinary number, and otherwise empty.
	fieldTextVersion
	firstOwnField
)

// compactForm is implemented by the types that embed compact.
type compactForm interface{ common() *compact }

func (c *compact) common() *compact { return c }

// newCompact packs the metadata of an object, the name of the PersistentVolume that it is or names, and
// the fields that only its form has. The first of those gets the index firstOwnField.
func newCompact(object metav1.Object, pvName string, ownFields ...string) compact {
	textVersion := object.GetResourceVersion()
	version, err := strconv.ParseUint(textVersion, 10, 64)
	if err == nil && textVersion[0] != '0' {
		textVersion = ""
	} else {
		version = 0
	}

	fields := make([]string, 0, 20) // This buffer stays on the stack.
	fields = append(fields, cache.MetaObjectToName(object).String(), pvName, string(object.GetUID()), textVersion)
	return compact{fields: pack(append(fields, ownFields...)...), version: version}
}

// key is the object's key in the store, which for a claim includes the namespace.
func (c *compact) key() string    { return c.fields.field(fieldKey) }
func (c *compact) pvName() string { return c.fields.field(fieldPVName) }
func (c *compact) uid() types.UID { return types.UID(c.fields.field(fieldUID)) }

func (c *compact) resourceVersion() string {
	if c.version == 0 {
		return c.fields.field(fieldTextVersion)
	}
	return strconv.FormatUint(c.version, 10)
}

// shareFields lets the new version of a stored object use the memory of the cached version's fields, if
// both have equal ones. An index keeps the key that it got first, and with it all fields of that
// version. Without sharing, each object that changes would occupy its memory twice until the next list.
func shareFields(cached, changed any) {
	before, wasCompact := cached.(compactForm)
	after, isCompact := changed.(compactForm)
	if wasCompact && isCompact && before.common().fields == after.common().fields {
		after.common().fields = before.common().fields
	}
}

// GetObjectMeta implements metav1.ObjectMetaAccessor, which the informer needs.
func (c *compact) GetObjectMeta() metav1.Object { return informerMeta{&noMeta, c} }

// informerMeta is the metadata of a compact form, and is only fit for client-go's informer. That asks
// for it several times for each object, so it is much smaller than a metav1.ObjectMeta.
//
// Its namespace is empty, and its name is the whole key. The store then uses that string as it is, and
// needs no copy of it.
type informerMeta struct {
	*metav1.ObjectMeta
	of *compact
}

// noMeta provides the other methods of informerMeta. It is never changed.
var noMeta metav1.ObjectMeta

// GetName implements metav1.Object.
func (m informerMeta) GetName() string { return m.of.key() }

// GetUID implements metav1.Object.
func (m informerMeta) GetUID() types.UID { return m.of.uid() }

// GetResourceVersion implements metav1.Object.
func (m informerMeta) GetResourceVersion() string { return m.of.resourceVersion() }
