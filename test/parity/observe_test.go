package parity

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
)

// observe returns the outcome so far, in the form of its file.
func (p *play) observe() string {
	volumes := p.list("PersistentVolume")
	o := outcome{Calls: map[string][]call{}, Events: p.events(volumes), Leaked: p.leaked(volumes), Metrics: p.metrics(), Sidecar: "running"}
	for _, object := range slices.Concat(volumes, p.list("PersistentVolumeClaim", "CSIStorageCapacity", "VolumeSnapshot")) {
		o.Objects = append(o.Objects, withoutVolatileFields(object))
	}
	for _, c := range p.answered("CreateVolume", "DeleteVolume") {
		volume := strings.TrimPrefix(c.Key, p.Driver.idPrefix())
		o.Calls[volume] = append(o.Calls[volume], call{Method: c.Method, Request: p.fields(c.Request), Status: c.Code.String()})
	}
	for _, c := range p.answered("GetCapacity") {
		o.CapacityCalls = append(o.CapacityCalls,
			call{Method: c.Method, Request: p.fields(c.Request), Response: p.fields(c.Answer), Status: c.Code.String()})
	}
	if !p.sidecar.Running() {
		o.Sidecar = fmt.Sprintf("exited with %d", p.sidecar.Exits(p.t, patience))
	}
	var general outcome
	must(p.t, json.Unmarshal([]byte(p.withPlaceholders(toJSON(p.t, o))), &general))
	return general.render(p.t, p.Endless)
}

// answered returns the calls that have ended, except those that a kill happened to cut off.
func (p *play) answered(methods ...string) []memdriver.Call {
	return slices.DeleteFunc(p.driver.Calls(methods...), func(c memdriver.Call) bool {
		cutOff := c.Begin.Before(p.started) && c.Message == context.Canceled.Error()
		return cutOff || !c.Ended()
	})
}

func (p *play) fields(message proto.Message) map[string]any {
	text, err := protojson.Marshal(message)
	must(p.t, err)
	var fields map[string]any
	must(p.t, json.Unmarshal(text, &fields))
	return fields
}

// leaked returns the names of the driver's volumes that have no PersistentVolume.
func (p *play) leaked(volumes []unstructured.Unstructured) []string {
	var names []string
	for _, volume := range p.driver.Volumes() {
		saved := slices.ContainsFunc(volumes, func(pv unstructured.Unstructured) bool {
			// The PersistentVolume of a migrated in-tree plugin has no handle.
			return volume.ID == cmp.Or(field(&pv, "spec.csi.volumeHandle"), p.Driver.idPrefix()+pv.GetName())
		})
		if !saved {
			names = append(names, volume.Name)
		}
	}
	return names
}

// events returns the sidecar's events in the namespace, on the classes of the play, and on these volumes.
func (p *play) events(volumes []unstructured.Unstructured) []string {
	var lines []string
	for _, namespace := range []string{p.namespace, metav1.NamespaceDefault} {
		list, err := p.cluster.Client().CoreV1().Events(namespace).List(p.t.Context(), metav1.ListOptions{})
		must(p.t, err)
		for _, event := range list.Items {
			about := event.InvolvedObject
			source := hostOfSource.ReplaceAllString(cmp.Or(event.Source.Component, event.ReportingController), "")
			byKubernetes := source == "persistentvolume-controller" || source == "default-scheduler"
			onClass := about.Kind == "StorageClass" && strings.HasPrefix(about.Name, p.namespace)
			onVolume := slices.ContainsFunc(volumes, func(pv unstructured.Unstructured) bool { return pv.GetName() == about.Name })
			if !byKubernetes && (namespace == p.namespace || onClass || onVolume) {
				lines = append(lines, fmt.Sprintf("%s/%s %s %s by %s", about.Kind, about.Name, event.Type, event.Reason, source))
			}
		}
	}
	return lines
}

func withoutVolatileFields(object unstructured.Unstructured) map[string]any {
	for _, path := range []string{
		"metadata.uid", "metadata.resourceVersion", "metadata.creationTimestamp", "metadata.managedFields", "metadata.generation",
		"metadata.deletionGracePeriodSeconds", "spec.claimRef.resourceVersion", "status.lastPhaseTransitionTime", "status.conditions",
	} {
		unstructured.RemoveNestedField(object.Object, strings.Split(path, ".")...)
	}
	if object.GetDeletionTimestamp() != nil {
		object.Object["metadata"].(map[string]any)["deletionTimestamp"] = "$TIME"
	}
	if prefix := object.GetGenerateName(); prefix != "" {
		object.SetName(prefix + "$RANDOM")
	}
	return object.Object
}

var (
	hostOfSource = regexp.MustCompile(`[_/].*`)
	// identity matches the start time and the random number before the driver's name in csiProvisionerIdentity.
	identity = regexp.MustCompile(`(csiProvisionerIdentity":")\d{10,}-\d+-`)
)

// withPlaceholders replaces the names that differ from play to play.
func (p *play) withPlaceholders(text string) string {
	for _, object := range p.created {
		uid := string(object.GetUID())
		text = strings.ReplaceAll(text, uid, "$UID("+object.GetName()+")")
		text = strings.ReplaceAll(text, strings.ReplaceAll(uid, "-", "")[:10], "$UID10("+object.GetName()+")")
	}
	text = identity.ReplaceAllString(text, "${1}$$TIME-$$RANDOM-")
	return strings.NewReplacer(driverOf(p.namespace), "$DRIVER", p.namespace, "$NS").Replace(text)
}
