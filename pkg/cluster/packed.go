package cluster

import (
	"encoding/binary"
	"strings"
)

// packed is a list of strings in a single allocation. Separate strings would each need a header of 16
// bytes, and each would be rounded up to a size that the allocator has.
//
// A field begins with a varint of twice its length, and its bytes follow. If another field contains
// those bytes, the varint is one higher, and only that field's index and an offset into it follow. A
// separator wouldn't do, because a volume handle can contain any byte.
type packed string

// referenceBytes is the usual size of an index and an offset. A field that isn't longer is stored itself.
const referenceBytes = 2

// pack returns the fields in packed form.
func pack(fields ...string) packed {
	data := make([]byte, 0, 1024) // This buffer stays on the stack.
	for i, field := range fields {
		if container, offset, found := findContainer(fields, i); found {
			data = appendNumber(data, 2*len(field)+1)
			data = appendNumber(data, container)
			data = appendNumber(data, offset)
		} else {
			data = appendNumber(data, 2*len(field))
			data = append(data, field...)
		}
	}
	return packed(data)
}

// findContainer returns the index of a field that contains the wanted one, and the offset in it. Of
// equal fields, only the later ones refer to the earlier, so references never form a circle.
func findContainer(fields []string, wanted int) (container, offset int, found bool) {
	field := fields[wanted]
	if len(field) <= referenceBytes {
		return 0, 0, false
	}
	for i, other := range fields {
		if i < wanted || len(other) > len(field) {
			if offset := strings.Index(other, field); offset >= 0 {
				return i, offset, true
			}
		}
	}
	return 0, 0, false
}

// field returns the field with that index, which shares the memory of p.
func (p packed) field(index int) string {
	for header, rest := p.cutNumber(); ; header, rest = rest.cutNumber() {
		length := header / 2
		if isReference := header%2 == 1; isReference {
			var container, offset int
			container, rest = rest.cutNumber()
			offset, rest = rest.cutNumber()
			if index == 0 {
				return p.field(container)[offset : offset+length]
			}
		} else {
			if index == 0 {
				return string(rest[:length])
			}
			rest = rest[length:]
		}
		index--
	}
}

func appendNumber(data []byte, number int) []byte {
	return binary.AppendUvarint(data, uint64(number)) //nolint:gosec // A length or an index isn't negative.
}

// cutNumber returns the varint at the start of p, and what follows it. binary.Uvarint would make field
// take twice as long, because with it the compiler doesn't inline this method.
func (p packed) cutNumber() (number int, rest packed) {
	const bits, more = 7, 0x80
	for i := 0; ; i++ {
		number |= int(p[i]&^more) << (bits * i)
		if p[i] < more {
			return number, p[i+1:]
		}
	}
}
