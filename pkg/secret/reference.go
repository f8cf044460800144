package secret

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// Resolve returns the Secret that the parameters name for c, else the default Secret, nil if there is none. The Secret need not
// exist. The error is ErrNoAnnotation if the claim must be changed; any other error means that the StorageClass must be changed.
// Errors have no outcome. Safe for concurrent use.
func Resolve(c Consumer, parameters map[string]string, n Names) (*corev1.SecretReference, error) {
	t, found, err := templates(c, parameters)
	if err == nil && !found {
		c = defaults
		t, found, err = templates(c, parameters)
	}
	if err != nil || !found {
		return nil, err
	}
	namespace, err := expandNamespace(t.namespace, n)
	if err != nil {
		return nil, fmt.Errorf("namespace of the %s secret: %w", c, err)
	}
	name, err := expandName(t.name, n)
	if err != nil {
		return nil, fmt.Errorf("name of the %s secret: %w", c, err)
	}
	return &corev1.SecretReference{Name: name, Namespace: namespace}, nil
}

// templates returns the templates of the consumer, and false if the parameters have none.
func templates(c Consumer, parameters map[string]string) (pair, bool, error) {
	name, hasName, err := oneOf(c, parameters, c.deprecated.name, c.keys.name)
	if err != nil {
		return pair{}, false, err
	}
	namespace, hasNamespace, err := oneOf(c, parameters, c.deprecated.namespace, c.keys.namespace)
	if err != nil {
		return pair{}, false, err
	}
	switch {
	case !hasName && !hasNamespace:
		return pair{}, false, nil
	case !hasNamespace:
		return pair{}, false, fmt.Errorf("%s secret: the class gives a name but no namespace (%s), both must be specified", c, c.keys.namespace)
	case !hasName:
		return pair{}, false, fmt.Errorf("%s secret: the class gives a namespace but no name (%s), both must be specified", c, c.keys.name)
	case name == "" || namespace == "":
		return pair{}, false, fmt.Errorf("%s secret: the class gives an empty value for name or namespace, both must be specified and not empty", c)
	}
	return pair{name: name, namespace: namespace}, true, nil
}

// oneOf returns the value of the one key that exists. An empty key never exists.
func oneOf(c Consumer, parameters map[string]string, deprecated, key string) (value string, found bool, err error) {
	old, hasOld := parameters[deprecated]
	value, hasNew := parameters[key]
	hasOld, hasNew = hasOld && deprecated != "", hasNew && key != ""
	switch {
	case hasOld && hasNew:
		return "", false, fmt.Errorf("%s secret: specified twice, with %q and with %q", c, deprecated, key)
	case hasOld:
		return old, true, nil
	}
	return value, hasNew, nil
}
