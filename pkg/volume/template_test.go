package volume

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
)

func templatedName(t *testing.T, template NameTemplate, namespace, name string, uid types.UID) string {
	t.Helper()
	got, err := template.Name(&corev1.PersistentVolumeClaim{Namespace: namespace, Name: name, UID: uid})
	if err != nil {
		t.Fatal(err)
	}
	return got
}

func TestNameTemplate(t *testing.T) {
	t.Parallel()
	const uid = "0b1c2d3e-4f50-6172-8394-a5b6c7d8e9f0"
	for _, tc := range []struct {
		text      string
		maxLength int
		want      string
	}{
		{"${pvc.namespace}-${pvc.name}", 63, "shop-data.db-0"},
		{"${pvc.namespace}.${pvc.namespace}-", 63, "shop.shop"},
		{"_Prod/${pvc.name}", 63, "prod-data.db-0"},
		{"a-.b..cäd", 63, "a--b--c-d"},
		{"${pvc.name}", 46, "data.db-0"},
		{"${pvc.name}", 45, "data.db"},
		{"${pvc.name}", 42, "data"},
		{"${pvc.name}", 38, "d"},
	} {
		if got := templatedName(t, NameTemplate{tc.text, tc.maxLength}, "shop", "data.db-0", uid); got != tc.want+"-"+uid {
			t.Errorf("%q with at most %d characters gives %q, want %q before the UID", tc.text, tc.maxLength, got, tc.want)
		}
	}
}

// Whatever Check accepts gives valid names within the length, and different ones for claims that differ only in the UID.
func TestTemplatedNamesAreValidAndDistinct(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(33, 1))
	text := func(most int, pieces ...string) string {
		var b strings.Builder
		for range random.IntN(most + 1) {
			b.WriteString(pieces[random.IntN(len(pieces))])
		}
		return b.String()
	}
	seen := map[string]bool{}
	for range 3000 {
		template := NameTemplate{
			Text:      text(8, placeholderNamespace, placeholderName, "-", ".", "_", "/", " ", "Z", "7", "é", "\xff"),
			MaxLength: 30 + random.IntN(230),
		}
		if template.Check(-1) != nil {
			continue
		}
		namespace, claim := "n"+text(30, "a", "-0"), "c"+text(120, "b", "-1", ".d")
		for range 2 {
			uid := fmt.Sprintf("%08x-0000-4000-8000-%012x", random.Uint32(), random.Uint32())
			name := templatedName(t, template, namespace, claim, types.UID(uid))
			problems := validation.IsDNS1123Subdomain(name)
			if len(problems) > 0 || len(name) > template.MaxLength || !strings.HasSuffix(name, "-"+uid) || seen[name] {
				t.Fatalf("%+v names the claim %s/%s with UID %s %q: %v", template, namespace, claim, uid, name, problems)
			}
			seen[name] = true
		}
	}
	if len(seen) < 3000 {
		t.Errorf("only %d names were made", len(seen))
	}
}
