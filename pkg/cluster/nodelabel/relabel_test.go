package nodelabel

import (
	"errors"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

func TestRoundsCorrectTheGroups(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, group := labelerOf("a"), groupOf("a")
		labeled := func(pv *corev1.PersistentVolume, group string) *corev1.PersistentVolume {
			pv.ResourceVersion, pv.Labels = "7", l.ownerLabels()
			if group != "" {
				pv.Labels = labels.Merge(pv.Labels, labels.Set{wellknown.LabelNodeGroup: group})
			}
			return pv
		}
		client := fake.NewClientset(
			labeled(pvOf("failing", "a", on("a")), ""),
			labeled(pvOf("moved", "a", on("b")), group),
			labeled(pvOf("right", "a", on("a")), group),
			labeled(pvOf("ungrouped", "a", on("a")), ""),
			labeled(pvOf("wrong", "a", on("a")), groupOf("b")),
			pvOf("unlabeled", "a", on("a")),
		)

		var patches atomic.Int32
		client.PrependReactor("patch", "*", func(action clienttesting.Action) (bool, runtime.Object, error) {
			if patch := string(action.(clienttesting.PatchAction).GetPatch()); !strings.Contains(patch, `"resourceVersion":"7"`) {
				t.Errorf("the patch %s would also change a PV that is newer than the list", patch)
			}
			return patches.Add(1) == 1, nil, errors.New("refused")
		})
		check := func(when string, wantPatches int32, want map[string]string) {
			t.Helper()
			list, err := client.CoreV1().PersistentVolumes().List(t.Context(), metav1.ListOptions{LabelSelector: wellknown.LabelNodeGroup})
			if err != nil {
				t.Fatal(err)
			}
			got := map[string]string{}
			for _, pv := range list.Items {
				got[pv.Name] = pv.Labels[wellknown.LabelNodeGroup]
			}
			if !maps.Equal(got, want) || patches.Load() != wantPatches {
				t.Errorf("%s: the groups are %v after %d patches, want %v after %d", when, got, patches.Load(), want, wantPatches)
			}
		}

		go l.Run(klog.NewContext(t.Context(), klog.Logger{}), client)
		synctest.Sleep(30*time.Minute - time.Second)
		if version := client.Actions()[0].(clienttesting.ListActionImpl).ListOptions.ResourceVersion; version != "0" {
			t.Errorf("the list has the version %q, so it may be read from etcd", version)
		}
		want := map[string]string{"right": group, "ungrouped": group, "wrong": group}
		check("after the first round", 4, want)

		synctest.Sleep(30*time.Minute + time.Second)
		want["failing"] = group
		check("after an hour", 5, want)
	})
}
