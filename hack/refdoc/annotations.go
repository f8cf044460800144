package main

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var identifier = regexp.MustCompile(`\w+`)

// setByUsers names the constants of the annotations that the page lists first.
var setByUsers = []string{"AnnDeleteDelay", "AnnTemporaryOwners", "AnnRebind", "AnnForgetOperation", "AnnAllowVolumeModeChange"}

// backupLabel is the only key that isn't in pkg/base/wellknown.
var backupLabel = constant{
	name:  "LabelExcludeFromBackup",
	value: "velero.io/exclude-from-backup",
	doc:   `LabelExcludeFromBackup set to "true" keeps the Lease of an operation out of Velero's backups.`,
}

// annotationsPage returns the page of annotations, finalizers, labels and class parameters, from the constants of
// pkg/base/wellknown. A constant without a comment shares that of the one before.
func annotationsPage(root string) (string, error) {
	folder := filepath.Join(root, "pkg", "base", "wellknown")
	keys, err := compiledStrings(folder)
	if err != nil {
		return "", err
	}
	files, err := parseFolder(folder)
	if err != nil {
		return "", err
	}
	var b strings.Builder
	b.WriteString("# Annotations, finalizers, labels and parameters\n\n" + generated)
	constants := constantsWith(files, keys)
	var settings, ours, obsolete, others []constant
	for _, c := range constants {
		switch {
		case strings.Contains(c.doc, " is obsolete "):
			obsolete = append(obsolete, c)
		case slices.Contains(setByUsers, c.name):
			settings = append(settings, c)
		case strings.HasPrefix(c.value, "provisioner.storage.kubernetes.io/"):
			ours = append(ours, c)
		default:
			others = append(others, c)
		}
	}
	for _, section := range []struct {
		title, prefix string
		constants     []constant
	}{
		{"Annotations that you set", "Ann", settings}, {"Annotations that csi-provisioner writes", "Ann", ours},
		{"Annotations that csi-provisioner only removes", "Ann", obsolete}, {"Standard Kubernetes annotations", "Ann", others},
		{"Finalizers", "Finalizer", constants}, {"Labels", "Label", append(slices.Clip(constants), backupLabel)},
		{"StorageClass parameters", "Param", constants}, {"Deprecated StorageClass parameters", "DeprecatedParam", constants},
	} {
		fmt.Fprintf(&b, "## %s\n\n| Key | Meaning |\n|---|---|\n", section.title)
		rows := annotationRows(section.constants, keys, section.prefix)
		if rows == "" {
			return "", fmt.Errorf("no constant begins with %s", section.prefix)
		}
		b.WriteString(rows + "\n")
	}
	return strings.TrimSuffix(b.String(), "\n"), nil
}

// annotationRows returns the table rows of the constants whose names begin with prefix, one for each comment. Names of
// constants in comments become their values, by keys.
func annotationRows(constants []constant, keys map[string]string, prefix string) string {
	var meanings []string
	values := map[string][]string{} // by meaning
	doc := ""
	for _, c := range constants {
		if c.doc != "" {
			doc = meaning(c)
		}
		if !strings.HasPrefix(c.name, prefix) {
			continue
		}
		if values[doc] == nil {
			meanings = append(meanings, doc)
		}
		values[doc] = append(values[doc], "`"+c.value+"`")
	}
	resolve := func(word string) string {
		if key, ok := keys[word]; ok {
			return "`" + key + "`"
		}
		return word
	}
	var b strings.Builder
	for _, doc := range meanings {
		fmt.Fprintf(&b, "| %s | %s |\n", strings.Join(values[doc], ", "), cell(identifier.ReplaceAllStringFunc(doc, resolve)))
	}
	return b.String()
}

// placement matches the words of a comment that say where a key is set, such as "on a PV".
var placement = regexp.MustCompile(`^(set to "\w+" )?(on .*?(StorageClass|VolumeSnapshotContent|Lease|PVC|PV) )?`)

// meaning returns the comment of a constant without its subject, because the row already has the
// key. For example, "AnnA on a PV is its age" becomes "On a PV: its age".
func meaning(c constant) string {
	rest, found := strings.CutPrefix(c.doc, c.name+" ")
	if !found {
		return c.doc
	}

	where := placement.FindString(rest)
	text := strings.TrimPrefix(rest[len(where):], "is ")
	if where != "" {
		text = strings.TrimSpace(where) + ": " + text
	}
	return strings.ToUpper(text[:1]) + text[1:]
}
