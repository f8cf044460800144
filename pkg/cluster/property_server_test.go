package cluster

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

type apiObject interface {
	runtime.Object
	metav1.Object
}

// served is one resource of a fake API server, with paged and streaming lists.
type served[T apiObject] struct {
	mu      sync.Mutex
	objects map[string]T
	watcher *watch.RaceFreeFakeWatcher
}

func serve[T apiObject](client *fake.Clientset, resource string, bookmark T, emptyList runtime.Object) *served[T] {
	s := &served[T]{objects: map[string]T{}, watcher: watch.NewRaceFreeFake()}
	bookmark.SetAnnotations(map[string]string{metav1.InitialEventsAnnotationKey: "true"})

	client.PrependReactor("list", resource, func(clienttesting.Action) (bool, runtime.Object, error) {
		var items []runtime.Object
		for _, object := range s.all() {
			items = append(items, object)
		}
		list := emptyList.DeepCopyObject()
		return true, list, meta.SetList(list, items)
	})
	client.PrependWatchReactor(resource, func(action clienttesting.Action) (bool, watch.Interface, error) {
		watcher := watch.NewRaceFreeFake()
		if action.(clienttesting.WatchActionImpl).ListOptions.SendInitialEvents != nil {
			for _, object := range s.all() {
				watcher.Add(object)
			}
			watcher.Action(watch.Bookmark, bookmark)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.watcher = watcher
		return true, watcher, nil
	})
	return s
}

// all returns copies of the objects, sorted by name.
func (s *served[T]) all() (copies []T) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.objects)) {
		copies = append(copies, s.objects[name].DeepCopyObject().(T))
	}
	return copies
}

// change stores the object, or now and then deletes the one of its name.
func (s *served[T]) change(random *rand.Rand, object T) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old, exists := s.objects[object.GetName()]; exists && random.IntN(5) == 0 {
		delete(s.objects, object.GetName())
		s.watcher.Delete(old)
		return
	}
	s.objects[object.GetName()] = object
	s.watcher.Modify(object.DeepCopyObject())
}

// expire ends the watch, so that the cache learns of further changes only from a new list.
func (s *served[T]) expire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watcher.Error(&apierrors.NewResourceExpired("too old").ErrStatus)
	s.watcher.Stop()
}

// randomCluster draws objects from so few values that they often have something in common.
type randomCluster struct {
	random      *rand.Rand
	version     int
	client      *fake.Clientset
	claims      *served[*corev1.PersistentVolumeClaim]
	pvs         *served[*corev1.PersistentVolume]
	attachments *served[*storagev1.VolumeAttachment]
}

// words are the names, handles and paths of a randomCluster. They all fall into one bucket of an index.
var words = sync.OnceValue(func() (found []string) {
	for n := 0; len(found) < 6; n++ {
		if word := fmt.Sprintf("w%06d", n); bucketOf(word) == bucketOf("") {
			found = append(found, word)
		}
	}
	return found
})

func newRandomCluster(seed uint64) *randomCluster {
	client := fake.NewClientset()
	return &randomCluster{
		random: rand.New(rand.NewPCG(seed, 0)), client: client,
		claims:      serve(client, "persistentvolumeclaims", &corev1.PersistentVolumeClaim{}, &corev1.PersistentVolumeClaimList{}),
		pvs:         serve(client, "persistentvolumes", &corev1.PersistentVolume{}, &corev1.PersistentVolumeList{}),
		attachments: serve(client, "volumeattachments", &storagev1.VolumeAttachment{}, &storagev1.VolumeAttachmentList{}),
	}
}

func oneOf[T any](c *randomCluster, values ...T) T { return values[c.random.IntN(len(values))] }

func (c *randomCluster) word() string { return oneOf(c, words()...) }

func (c *randomCluster) expire() {
	c.claims.expire()
	c.pvs.expire()
	c.attachments.expire()
}

func (c *randomCluster) change() {
	c.claims.change(c.random, c.drawClaim())
	c.pvs.change(c.random, c.drawPV())

	attachment := &storagev1.VolumeAttachment{Spec: storagev1.VolumeAttachmentSpec{Attacher: c.word(), NodeName: c.word()}}
	attachment.Spec.Source.PersistentVolumeName = oneOf(c, new(c.word()), new(c.word()), nil)
	c.drawMeta(&attachment.ObjectMeta)
	c.attachments.change(c.random, attachment)
}

func (c *randomCluster) drawMeta(m *metav1.ObjectMeta) {
	m.Name, m.ResourceVersion = c.word(), strconv.Itoa(c.version)
	m.UID = types.UID(m.Name + oneOf(c, "", "", "-recreated"))
	m.DeletionTimestamp = oneOf(c, nil, nil, nil, new(c.drawTime()))
}

func (c *randomCluster) drawTime() metav1.Time { return metav1.Unix(1+c.random.Int64N(1000), 0) }

func (c *randomCluster) drawClaim() *corev1.PersistentVolumeClaim {
	claim := fullClaim(oneOf(c, testDriver, testDriver, "other.test"))
	c.drawMeta(&claim.ObjectMeta)
	claim.Finalizers = oneOf(c, claim.Finalizers, nil, nil)
	claim.Spec.VolumeName = oneOf(c, c.word(), c.word(), "")
	claim.Spec.DataSource = nil
	claim.Spec.DataSourceRef = oneOf(c, nil, &corev1.TypedObjectReference{Kind: wellknown.KindClaim, Name: c.word()})
	claim.Status.Phase = oneOf(c, corev1.ClaimBound, corev1.ClaimBound, corev1.ClaimPending, corev1.ClaimLost)
	return claim
}

func (c *randomCluster) drawPV() *corev1.PersistentVolume {
	pv := fullPV(oneOf(c, testDriver, testDriver, testDriver, "other.test"))
	c.drawMeta(&pv.ObjectMeta)
	pv.CreationTimestamp, pv.GenerateName = c.drawTime(), oneOf(c, "", c.word())
	pv.Annotations[oneOf(c, neededAnnotations...)] = oneOf(c, "", testDriver, "fs:/"+c.word())
	pv.Finalizers = oneOf(c, pv.Finalizers, nil)

	spec := &pv.Spec
	spec.StorageClassName = oneOf(c, "fast", "slow")
	spec.PersistentVolumeReclaimPolicy = oneOf(c, corev1.PersistentVolumeReclaimDelete, corev1.PersistentVolumeReclaimRetain)
	spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Values[0] = c.word()
	spec.ClaimRef.Name, spec.ClaimRef.UID = c.word(), types.UID(c.word())
	spec.CSI.VolumeHandle, spec.CSI.VolumeAttributes["subdir"] = c.word(), oneOf(c, c.word(), "")
	switch c.random.IntN(10) {
	case 0:
		spec.ClaimRef = nil
	case 1:
		spec.NodeAffinity = nil
	case 2:
		spec.PersistentVolumeSource = corev1.PersistentVolumeSource{AzureFile: &corev1.AzureFilePersistentVolumeSource{ShareName: c.word()}}
	}

	pv.Status.Phase = oneOf(c, corev1.VolumeBound, corev1.VolumeBound, corev1.VolumeReleased)
	pv.Status.LastPhaseTransitionTime = oneOf(c, nil, new(c.drawTime()))
	return pv
}
