package sweep

import (
	"reflect"
	"slices"
	"strings"
	"sync"
)

// census counts the entries of all maps and slices that a value can reach. It uses reflection, so
// that it also finds those that are added later. It can't see what only a closure or a goroutine has.
type census struct {
	// entries has the counts by field, such as "nodedeployment.Contention.claims".
	entries map[string]int
	visited map[reference]bool
	// onStruct is called for each struct of the countedPackages.
	onStruct func(reflect.Value)
}

func newCensus() census {
	return census{entries: map[string]int{}, visited: map[reference]bool{}, onStruct: func(reflect.Value) {}}
}

// reference needs the type, because a struct has the address of its first field.
type reference struct {
	address uintptr
	to      reflect.Type
}

// takeCensus must be called while all goroutines of the process are blocked.
func takeCensus(p *process) map[string]int {
	c := newCensus()
	c.visit(reflect.ValueOf(p.parts), "parts")
	return c.entries
}

// countedPackages are our own, and the libraries that store entries for them.
var countedPackages = []string{
	"github.com/csi-sidecars/external-provisioner/pkg/",
	"k8s.io/apimachinery/pkg/util/cache",
	"k8s.io/client-go/tools/cache",
	"k8s.io/client-go/util/workqueue",
}

func isCounted(t reflect.Type) bool {
	path := t.PkgPath()
	if path == reflect.TypeFor[world]().PkgPath() {
		return false
	}
	return path == "" || slices.ContainsFunc(countedPackages, func(prefix string) bool { return strings.HasPrefix(path, prefix) })
}

func (c census) visit(v reflect.Value, field string) {
	if v.Kind() == reflect.Pointer || v.Kind() == reflect.Map {
		ref := reference{v.Pointer(), v.Type()}
		if c.visited[ref] {
			return
		}
		c.visited[ref] = true
	}

	switch v.Kind() { //nolint:exhaustive // The other kinds have no entries.
	case reflect.Pointer, reflect.Interface:
		c.visit(v.Elem(), field)
	case reflect.Map, reflect.Slice:
		c.entries[field] += v.Len()
		for _, entry := range v.Seq2() {
			c.visit(entry, field)
		}
	case reflect.Struct:
		c.visitStruct(v, field)
	}
}

func (c census) visitStruct(v reflect.Value, field string) {
	switch t := v.Type(); {
	case t == reflect.TypeFor[sync.Map]():
		for range (*sync.Map)(v.Addr().UnsafePointer()).Range {
			c.entries[field]++
		}
	case isCounted(t):
		c.onStruct(v)
		for i := range t.NumField() {
			c.visit(v.Field(i), t.String()+"."+t.Field(i).Name)
		}
	}
}
