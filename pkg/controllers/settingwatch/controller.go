package settingwatch

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Cache provides the watched objects, and notifies the controller of their changes.
// cluster.Informers implements it.
type Cache interface {
	Class(name string) *storagev1.StorageClass
	Classes() []*storagev1.StorageClass
	UnboundClaims() []*corev1.PersistentVolumeClaim
	OnClass(cluster.Handler[*storagev1.StorageClass]) (synced func() bool, err error)
	OnClaimChange(cluster.Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error)
}

// Config describes a Controller.
type Config struct {
	Settings provisioning.Settings
	Cache    Cache
	// Recorder must use the same component in all processes, so that other nodes and later leaders
	// only raise the count of an existing event.
	Recorder record.EventRecorder
	// Node is the name of this process's node with --node-deployment, and is empty otherwise. If it
	// is set, only the claims that select this node are checked.
	Node string
	// Spread is the longest random delay before the classes are checked. It is set with
	// --node-deployment, where all nodes see a change to a class at the same moment.
	Spread time.Duration
}

// Controller records a Warning on each StorageClass and pending claim of the driver whose settings
// have mistakes. Use New to create one.
type Controller struct {
	cfg Config
	// classChanged holds a value when Run must check the classes again.
	classChanged chan struct{}

	mu sync.Mutex
	// running is true during Run. At other times, the event handlers record nothing.
	running bool
	// lastWarning has the last message that was recorded for each object that has mistakes.
	lastWarning map[types.UID]string
}

// New returns a controller that is not running.
func New(cfg Config) (*Controller, error) {
	c := &Controller{cfg: cfg, classChanged: make(chan struct{}, 1), lastWarning: map[types.UID]string{}}
	_, errClasses := cfg.Cache.OnClass(c.onClass)
	_, errClaims := cfg.Cache.OnClaimChange(c.onClaim)
	return c, errors.Join(errClasses, errClaims)
}

// Run records events until stopCtx ends. It may be called again after it has returned.
func (c *Controller) Run(stopCtx, _ context.Context) error {
	c.setRunning(true)
	defer c.setRunning(false)

	// Check the claims that appeared while the controller was not running.
	for _, claim := range c.cfg.Cache.UnboundClaims() {
		c.onClaim(nil, claim)
	}

	// Check all classes now and after each change, each time after a random delay of up to Spread.
	for {
		select {
		case <-stopCtx.Done():
			return nil
		case <-time.After(loop.JitterAround(0, 0, c.cfg.Spread)):
		}

		for _, class := range c.cfg.Cache.Classes() {
			if c.cfg.Settings.Serves(class.Provisioner) {
				c.updateWarning(class, retention.ClassMistakes(class, &c.cfg.Settings.DeleteDelay))
			}
		}

		select {
		case <-stopCtx.Done():
			return nil
		case <-c.classChanged:
		}
	}
}

func (c *Controller) setRunning(running bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running = running
}

// onClass and onClaim are informer handlers. old is nil for an addition, and the other argument is
// nil for a deletion.
func (c *Controller) onClass(old, class *storagev1.StorageClass) {
	if old != nil && (class == nil || class.UID != old.UID) {
		c.updateWarning(old, nil) // The old class is gone, so forget its Warning.
	}

	select {
	case c.classChanged <- struct{}{}:
	default: // A check has been requested already.
	}
}

func (c *Controller) onClaim(old, claim *corev1.PersistentVolumeClaim) {
	isPending := claim != nil && claim.Spec.VolumeName == ""
	if old != nil && (!isPending || claim.UID != old.UID) {
		c.updateWarning(old, nil) // The old claim is gone or has a volume, so forget its Warning.
	}

	if !isPending || !c.cfg.Settings.Serves(volume.Provisioner(claim)) {
		return
	}
	if c.cfg.Node == "" || c.cfg.Node == volume.SelectedNode(claim) {
		c.updateWarning(claim, retention.ClaimMistakes(claim, c.cfg.Cache.Class(volume.ClassName(claim))))
	}
}

// updateWarning records a Warning with the mistakes of an object, unless its last Warning said the
// same. If there are no mistakes, it forgets the object.
func (c *Controller) updateWarning(object events.Object, mistakes []string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if len(mistakes) == 0 {
		delete(c.lastWarning, object.GetUID())
		return
	}
	if message := summarize(mistakes); c.running && c.lastWarning[object.GetUID()] != message {
		c.lastWarning[object.GetUID()] = message
		c.cfg.Recorder.Eventf(object, corev1.EventTypeWarning, wellknown.EventInvalidSetting, "Check the settings: %s", message)
	}
}

// summarize joins as many mistakes as fit into an event, but at least one. It doesn't truncate a
// mistake, because the text may end with a warning that the correction can erase data.
func summarize(mistakes []string) string {
	const (
		maxBytes  = 900
		separator = ". Also, "
	)
	shown := 1
	for shown < len(mistakes) && len(strings.Join(mistakes[:shown+1], separator)) <= maxBytes {
		shown++
	}

	message := strings.Join(mistakes[:shown], separator)
	if shown < len(mistakes) {
		message += fmt.Sprintf(". To see %d more, run: %s", len(mistakes)-shown, hint.Plugin("status"))
	}
	return message
}
