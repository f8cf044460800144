package workload

import (
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/election"
)

// Of returns the workload for a Deployment, StatefulSet, DaemonSet or Pod that the caller has read.
func Of(object metav1.Object) *Workload {
	switch o := object.(type) {
	case *appsv1.Deployment:
		return of(Deployment, o.ObjectMeta, o.Spec.Template, o.Spec.Selector, o.Spec.Replicas).
			withProgress(o.Status.ObservedGeneration, o.Status.Replicas, o.Status.UpdatedReplicas, o.Status.Conditions...)
	case *appsv1.StatefulSet:
		return of(StatefulSet, o.ObjectMeta, o.Spec.Template, o.Spec.Selector, o.Spec.Replicas).
			withProgress(o.Status.ObservedGeneration, o.Status.Replicas, o.Status.UpdatedReplicas)
	case *appsv1.DaemonSet:
		return of(DaemonSet, o.ObjectMeta, o.Spec.Template, o.Spec.Selector, nil).
			withProgress(o.Status.ObservedGeneration, o.Status.CurrentNumberScheduled, o.Status.UpdatedNumberScheduled)
	}
	pod := object.(*corev1.Pod)
	return &Workload{Ref: Ref{Pod, pod.Name}, Pod: pod, meta: pod.ObjectMeta}
}

func of(kind Kind, meta metav1.ObjectMeta, template corev1.PodTemplateSpec, selector *metav1.LabelSelector, replicas *int32) *Workload {
	pod := &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
	pod.Namespace, pod.Name = meta.Namespace, ""
	return &Workload{Ref: Ref{kind, meta.Name}, Pod: pod, Selector: selector, Replicas: replicas, meta: meta}
}

// OfPod returns the workload of a pod as far as the pod tells, without selector and replicas.
func OfPod(pod *corev1.Pod) *Workload {
	w, owner := Of(pod), metav1.GetControllerOfNoCopy(pod)
	if owner == nil {
		return w
	}
	if name, hashed := strings.CutSuffix(owner.Name, "-"+pod.Labels["pod-template-hash"]); hashed && owner.Kind == "ReplicaSet" {
		w.Ref = Ref{Deployment, name}
	} else if kind := Kind(owner.Kind); kind == StatefulSet || kind == DaemonSet {
		w.Ref = Ref{kind, owner.Name}
	}
	return w
}

// Has reports whether the pod is one of the workload.
func (w *Workload) Has(pod *corev1.Pod) bool {
	if pod.Namespace != w.Pod.Namespace {
		return false
	}
	if w.Kind == Pod {
		return pod.Name == w.Name
	}
	if ref := OfPod(pod).Ref; ref.Kind != Pod || w.Selector == nil { // the selectors of a chart's workloads may overlap
		return ref == w.Ref
	}
	selector, err := metav1.LabelSelectorAsSelector(w.Selector)
	return err == nil && selector.Matches(labels.Set(pod.Labels))
}

// podSuffixes match what controllers add to the name of a workload.
var podSuffixes = map[Kind]*regexp.Regexp{
	Deployment:  regexp.MustCompile(`^-[a-z0-9]{5,10}-[a-z0-9]{5}$`),
	StatefulSet: regexp.MustCompile(`^-\d+$`),
	DaemonSet:   regexp.MustCompile(`^-[a-z0-9]{5}$`),
	Pod:         regexp.MustCompile(`^$`),
}

// Held reports whether the holderIdentity of a lease looks like that of a pod of the workload, which may be gone.
func (w *Workload) Held(identity string) bool {
	suffix, found := strings.CutPrefix(PodOf(identity), strings.ReplaceAll(w.Name, ".", "-"))
	return found && podSuffixes[w.Kind].MatchString(suffix)
}

// anonymous matches the holderIdentity of external-provisioner v3.2 to v6.1: a time, a random number and the driver.
var anonymous = regexp.MustCompile(`^\d{13}-\d{1,4}-`)

// PodOf returns the name of the pod in the holderIdentity of a lease, "" if it has none.
func PodOf(identity string) string {
	if anonymous.MatchString(identity) {
		return ""
	}
	pod, _, _ := strings.Cut(identity, "_")
	return pod
}

// Holds reports whether the holderIdentity of a lease is that of a process in the pod.
func Holds(pod *corev1.Pod, identity string) bool {
	holder := PodOf(identity)
	is := func(name string) bool { return holder != "" && election.LeaseName(holder) == election.LeaseName(name) }
	return is(pod.Name) || (pod.Spec.HostNetwork && is(pod.Spec.NodeName)) // external-provisioner uses the hostname
}

var word = regexp.MustCompile(`[\w.-]+`)

// Names returns the drivers that the pod spec names.
func (w *Workload) Names(drivers sets.Set[string]) sets.Set[string] {
	return drivers.Intersection(sets.New(w.words()...))
}

// NamedBy returns the drivers that the arguments and variables of one container name.
func NamedBy(c *corev1.Container, drivers sets.Set[string]) sets.Set[string] {
	return drivers.Intersection(sets.New(wordsOf(c)...))
}

// DriversWithLease returns the names that the driver with this leader lease can be shown to have. A "-" in the name of a
// lease may stand for a ".", so such a name counts only as the pod spec spells it.
func (w *Workload) DriversWithLease(lease string) []string {
	if !strings.Contains(lease, "-") {
		return []string{lease}
	}
	return slices.DeleteFunc(w.words(), func(name string) bool { return name == lease || election.LeaseName(name) != lease })
}

// words returns those in the arguments, variables and host paths of the pod spec.
func (w *Workload) words() (words []string) {
	for _, c := range slices.Concat(w.Pod.Spec.InitContainers, w.Pod.Spec.Containers) {
		words = append(words, wordsOf(&c)...)
	}
	for _, volume := range w.Pod.Spec.Volumes {
		if volume.HostPath != nil {
			words = append(words, word.FindAllString(volume.HostPath.Path, -1)...)
		}
	}
	return words
}

func wordsOf(c *corev1.Container) []string {
	texts := slices.Concat(c.Command, c.Args)
	for _, variable := range c.Env {
		texts = append(texts, variable.Value)
	}
	return word.FindAllString(strings.Join(texts, " "), -1)
}

// Arg returns the workload as an argument of kubectl.
func (r Ref) Arg() string { return strings.ToLower(string(r.Kind)) + "/" + r.Name }
