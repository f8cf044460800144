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

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/events"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/jitter"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Reason is that of the events.
const Reason = "InvalidSetting"

// Cache has the watched objects; see cluster.Informers.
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
	// Recorder must have the same component in all processes. Then other nodes and later leaders only raise the count of
	// an event.
	Recorder record.EventRecorder
	// Node and Spread are set in node deployment, where all nodes see the change of a class at the same moment. Each
	// waits for a random part of Spread.
	Node   string
	Spread time.Duration
}

// Controller records the events. Use New to create one.
type Controller struct {
	cfg          Config
	classChanged chan struct{}

	mu      sync.Mutex
	running bool
	// told has the last message of each object that has mistakes.
	told map[types.UID]string
}

// New returns a controller that is not running.
func New(cfg Config) (*Controller, error) {
	c := &Controller{cfg: cfg, classChanged: make(chan struct{}, 1), told: map[types.UID]string{}}
	_, errClasses := cfg.Cache.OnClass(c.onClass)
	_, errClaims := cfg.Cache.OnClaimChange(c.onClaim)
	return c, errors.Join(errClasses, errClaims)
}

// Run records events until stop ends. It may be called again after it has returned.
func (c *Controller) Run(stop, _ context.Context) error {
	c.setRunning(true)
	defer c.setRunning(false)
	for _, claim := range c.cfg.Cache.UnboundClaims() {
		c.onClaim(nil, claim)
	}
	for {
		select {
		case <-stop.Done():
			return nil
		case <-time.After(jitter.Around(0, 0, c.cfg.Spread)):
		}
		for _, class := range c.cfg.Cache.Classes() {
			if c.cfg.Settings.Serves(class.Provisioner) {
				c.tell(class, retention.ClassMistakes(class, &c.cfg.Settings.DeleteDelay))
			}
		}
		select {
		case <-stop.Done():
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

func (c *Controller) onClass(old, class *storagev1.StorageClass) {
	if old != nil && (class == nil || class.UID != old.UID) {
		c.tell(old, nil)
	}
	select {
	case c.classChanged <- struct{}{}:
	default:
	}
}

func (c *Controller) onClaim(old, claim *corev1.PersistentVolumeClaim) {
	isPending := claim != nil && claim.Spec.VolumeName == ""
	if old != nil && (!isPending || claim.UID != old.UID) {
		c.tell(old, nil)
	}
	if !isPending || !c.cfg.Settings.Serves(volume.Provisioner(claim)) {
		return
	}
	if c.cfg.Node == "" || c.cfg.Node == volume.SelectedNode(claim) {
		c.tell(claim, retention.ClaimMistakes(claim, c.cfg.Cache.Class(volume.ClassName(claim))))
	}
}

// tell records the mistakes of an object unless it has done so. Without any it forgets the object.
func (c *Controller) tell(object events.Object, mistakes []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(mistakes) == 0 {
		delete(c.told, object.GetUID())
		return
	}
	if message := summarize(mistakes); c.running && c.told[object.GetUID()] != message {
		c.told[object.GetUID()] = message
		c.cfg.Recorder.Eventf(object, corev1.EventTypeWarning, Reason, "Check the settings: %s", message)
	}
}

// summarize joins as many mistakes as fit into an event. It cuts none, because each may end with the danger of its correction.
func summarize(mistakes []string) string {
	const (
		room      = 900
		separator = ". Also, "
	)
	shown := 1
	for shown < len(mistakes) && len(strings.Join(mistakes[:shown+1], separator)) <= room {
		shown++
	}
	message := strings.Join(mistakes[:shown], separator)
	if shown < len(mistakes) {
		message += fmt.Sprintf(". To see %d more, run: %s", len(mistakes)-shown, hint.Plugin("status"))
	}
	return message
}
