package main

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// manifest is the content of the user's file.
type manifest struct {
	class   *storagev1.StorageClass
	secrets []*corev1.Secret
	claim   *corev1.PersistentVolumeClaim // the template for all claims
}

func readManifest(path string) (manifest, error) {
	file, err := os.Open(path)
	if err != nil {
		return manifest{}, err
	}
	defer file.Close()
	m := manifest{claim: fixture.BareClaim("").Namespace(metav1.NamespaceDefault).Size("1Gi").Obj()}
	documents := yaml.NewYAMLReader(bufio.NewReader(file))
	for {
		document, err := documents.Read()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			err = m.add(document)
		}
		if err != nil {
			return manifest{}, fmt.Errorf("read %s: %w", path, err)
		}
	}
	if m.class == nil {
		return manifest{}, fmt.Errorf("%s has no StorageClass", path)
	}
	if parameter := reusingParameter(m.class); parameter != "" {
		return manifest{}, fmt.Errorf("the class in %s has the parameter %s, with which a request can get existing storage, "+
			"and this test would erase its files: remove the parameter from a copy of the class", path, parameter)
	}
	// Neither the reclaim policy nor a delete delay may keep a volume of the test.
	m.class.ReclaimPolicy = new(corev1.PersistentVolumeReclaimDelete)
	maps.DeleteFunc(m.class.Annotations, func(key, _ string) bool { return strings.HasPrefix(key, "provisioner.storage.kubernetes.io/") })
	return m, nil
}

// reusingParameter returns the parameter with which the class may reuse directories, "" for none.
func reusingParameter(class *storagev1.StorageClass) string {
	// The sidecar takes a subDir without a server for a mere parent. An unknown driver may get its server elsewhere.
	parameters := map[string]string{"server": "unknown"}
	maps.Copy(parameters, class.Parameters)
	return provisioning.ReusingParameter(parameters)
}

func (m *manifest) add(document []byte) error {
	var header *metav1.List
	if err := yaml.Unmarshal(document, &header); err != nil {
		return err
	}
	if header == nil { // only comments
		return nil
	}
	switch header.Kind {
	case "":
		return errors.New("an object has no kind")
	case "List":
		var errs []error
		for _, item := range header.Items {
			errs = append(errs, m.add(item.Raw))
		}
		return errors.Join(errs...)
	case "StorageClass":
		if m.class != nil {
			return errors.New("more than one StorageClass: test them one by one")
		}
		m.class = &storagev1.StorageClass{}
		return decode(document, m.class)
	case "Secret":
		secret := &corev1.Secret{}
		m.secrets = append(m.secrets, secret)
		return decode(document, secret)
	case "PersistentVolumeClaim":
		m.claim = &corev1.PersistentVolumeClaim{}
		return decode(document, m.claim)
	default:
		return fmt.Errorf("remove the %s: only a StorageClass, Secrets and a PersistentVolumeClaim are used", header.Kind)
	}
}

// decode also accepts the output of `kubectl get -o yaml`.
func decode(document []byte, object metav1.Object) error {
	if err := yaml.UnmarshalStrict(document, object); err != nil {
		return err
	}
	object.SetResourceVersion("")
	object.SetOwnerReferences(nil) // The garbage collector would miss the owners.
	object.SetNamespace(cmp.Or(object.GetNamespace(), metav1.NamespaceDefault))
	return nil
}

// allowedSegment returns the first topology segment that the class allows, or nil if it allows all.
func (m *manifest) allowedSegment() map[string]string {
	if len(m.class.AllowedTopologies) == 0 {
		return nil
	}
	segment := map[string]string{}
	for _, label := range m.class.AllowedTopologies[0].MatchLabelExpressions {
		if len(label.Values) > 0 {
			segment[label.Key] = label.Values[0]
		}
	}
	return segment
}

func (m *manifest) bindsLate() bool {
	mode := m.class.VolumeBindingMode
	return mode != nil && *mode == storagev1.VolumeBindingWaitForFirstConsumer
}

// newClaim returns a claim for a new, empty volume. With late binding it has a node, as if it was scheduled.
func (m *manifest) newClaim(name, node string) *corev1.PersistentVolumeClaim {
	b := fixture.BareClaim(name).Namespace(m.claim.Namespace).Class(m.class.Name).Modes(m.claim.Spec.AccessModes...)
	if m.bindsLate() {
		b.SelectedNode(node)
	}
	claim := b.Obj()
	claim.Spec.Resources = m.claim.Spec.Resources
	claim.Spec.VolumeMode = m.claim.Spec.VolumeMode
	return claim
}
