package cluster

import (
	"context"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"
)

// bodyLevel is the verbosity from which client-go logs response bodies.
const bodyLevel = 8

// GetSecret reads a Secret from the API server, and keeps the response out of the log at any
// verbosity. client-go logs response bodies with the context's logger, so the request gets a logger
// that discards them.
func GetSecret(ctx context.Context, client kubernetes.Interface, namespace, name string) (*corev1.Secret, error) {
	return client.CoreV1().Secrets(namespace).Get(withoutBodies(ctx), name, metav1.GetOptions{})
}

// SecretValues converts the data of a Secret for a CSI request. It returns nil for a nil Secret.
func SecretValues(secret *corev1.Secret) map[string]string {
	if secret == nil {
		return nil
	}
	values := make(map[string]string, len(secret.Data))
	for key, value := range secret.Data {
		values[key] = string(value)
	}
	return values
}

// withoutBodies returns ctx with a logger that discards messages of bodyLevel and above.
func withoutBodies(ctx context.Context) context.Context {
	logger := klog.FromContext(ctx)
	sink := logger.GetSink()
	if sink == nil {
		return ctx
	}
	return klog.NewContext(ctx, logr.New(cappedSink{sink}).V(logger.GetV()))
}

// cappedSink discards messages of bodyLevel and above.
type cappedSink struct{ logr.LogSink }

// Init does nothing, because the wrapped sink is already initialized.
func (cappedSink) Init(logr.RuntimeInfo) {}

func (s cappedSink) Enabled(level int) bool { return level < bodyLevel && s.LogSink.Enabled(level) }

func (s cappedSink) Info(level int, msg string, keysAndValues ...any) {
	if level < bodyLevel {
		s.LogSink.Info(level, msg, keysAndValues...)
	}
}

func (s cappedSink) WithValues(keysAndValues ...any) logr.LogSink {
	return cappedSink{s.LogSink.WithValues(keysAndValues...)}
}

func (s cappedSink) WithName(name string) logr.LogSink { return cappedSink{s.LogSink.WithName(name)} }
