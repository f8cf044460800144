package cluster

import (
	"context"
	"sync"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodecache"
)

// errSelectorDropped makes client-go's reflector list again.
var errSelectorDropped = apierrors.NewResourceExpired("the label selector has been dropped")

// selection applies the label selector of a node to its cache of PVs. The node may drop the selector
// at any time. The cache then lists again, because a watch would never deliver the PVs that were
// hidden. A nil selection is valid, and selects everything. It is safe for concurrent use.
type selection struct {
	scope *nodecache.Scope
	pvs   *Cache

	mu sync.Mutex
	// inUse is the selector of the latest list. The pages of that list and the watches that continue
	// it use the same, whatever the scope has by then.
	inUse string
	// hasHidden means that a list has used the selector.
	hasHidden bool
	// awaited is nil until a list without the selector is complete. It then names the PVs of that list
	// that have yet to reach the informer's store.
	awaited sets.Set[cache.ObjectName]
}

// selectPVs makes the cache of PVs follow the selector of scope.
func (i *Informers) selectPVs(scope *nodecache.Scope) error {
	c := i.pvs
	s := &selection{scope: scope, pvs: c}
	c.selection, c.filter.selection = s, s

	list, startWatch := c.list, c.watch
	c.list = func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
		return list(ctx, s.applyTo(options))
	}
	c.watch = func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
		return startWatch(ctx, s.applyTo(options))
	}

	// A class is trimmed before it is stored, whereas handlers run later. So whoever finds a class that
	// rebinds in the cache also finds that the cache of PVs hasn't caught up.
	trimClass := i.classes.trim
	i.classes.trim = func(obj any) (any, error) {
		if scope.NoteClass(as[*storagev1.StorageClass](obj)) {
			c.stopWatch()
		}
		return trimClass(obj)
	}

	_, err := addHandler(c, cache.ResourceEventHandlerFuncs{AddFunc: s.noteStored})
	return err
}

func (s *selection) applyTo(options metav1.ListOptions) metav1.ListOptions {
	if s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		options.LabelSelector = s.inUse
	}
	return options
}

// beginList chooses the selector for a list that is about to be requested.
func (s *selection) beginList() {
	if s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.inUse = s.scope.PVSelector()
		s.hasHidden = s.hasHidden || s.inUse != ""
	}
}

// acceptList is called with the names of a complete list, before that list replaces the held PVs. It
// returns false if the list must be discarded, because it lacks a PV that may still exist.
func (s *selection) acceptList(held, listed sets.Set[cache.ObjectName]) bool {
	if s == nil {
		return true
	}
	for name := range held.Difference(listed) {
		if s.mayHide(get(s.pvs, name.String())) {
			return false
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if isFirstWholeList := s.inUse == "" && s.hasHidden && !s.isWhole(); isFirstWholeList {
		s.awaited = listed.Difference(held)
	}
	return true
}

// mayHide reports whether a PV that seems to be deleted may only have left the selector. If so, the
// selector has been dropped.
func (s *selection) mayHide(pv any) bool {
	return s.applyTo(metav1.ListOptions{}).LabelSelector != "" && s.scope.NoteMissingPV(asPV(pv))
}

func (s *selection) noteStored(pv any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.awaited) > 0 {
		s.awaited.Delete(cache.ObjectName{Name: asPV(pv).Name})
	}
}

// isWhole reports whether the store has a list without the selector. The caller holds mu.
func (s *selection) isWhole() bool { return s.awaited != nil && len(s.awaited) == 0 }

// needsList reports whether the selector has been dropped since the latest list began.
func (s *selection) needsList() bool {
	return s != nil && s.applyTo(metav1.ListOptions{}).LabelSelector != s.scope.PVSelector()
}

// lacksPVs reports whether the selector has been dropped, and the store may still lack what it has hidden.
func (s *selection) lacksPVs() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hasHidden && s.scope.PVSelector() == "" && !s.isWhole()
}
