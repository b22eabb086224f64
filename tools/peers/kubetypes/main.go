// Prints the types of Kubernetes' API as JSON, from the Go types that define them.
//
// {"kinds": {"apps/v1 Deployment": "apps/v1.Deployment"}, "types": {"apps/v1.Deployment": [FIELD]}}
//
// tools/kubernetes_types.py describes the fields and uses them.
package main

import (
	"encoding/json"
	"os"
	"reflect"
	"strings"

	apiextensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	apiregistration "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
)

// Field is one field of a type. Number is that of its protobuf message, 0 for none. Inline fields
// have no name in JSON.
type Field struct {
	Name          string `json:"name"`
	Number        string `json:"number"`
	Type          string `json:"type"`
	IsPointer     bool   `json:"pointer"`
	OmitEmpty     bool   `json:"omitempty"`
	OmitZero      bool   `json:"omitzero"`
	PatchKey      string `json:"patchMergeKey"`
	PatchStrategy string `json:"patchStrategy"`
}

// Types with their own form in JSON.
var leaves = map[string]string{
	"meta/v1.Time":                                  "time",
	"meta/v1.MicroTime":                             "micro-time",
	"meta/v1.Duration":                              "duration",
	"meta/v1.FieldsV1":                              "raw",
	"resource.Quantity":                             "quantity",
	"util/intstr.IntOrString":                       "int-or-string",
	"runtime.RawExtension":                          "raw",
	"apiextensions/v1.JSON":                         "raw",
	"apiextensions/v1.JSONSchemaPropsOrBool":        "schema-or-bool",
	"apiextensions/v1.JSONSchemaPropsOrArray":       "schema-or-array",
	"apiextensions/v1.JSONSchemaPropsOrStringArray": "schema-or-strings",
}

var (
	types      = map[string][]Field{}
	marshaller = reflect.TypeFor[interface{ Marshal() ([]byte, error) }]()
)

func nameOf(t reflect.Type) string {
	path := strings.Split(t.PkgPath(), "/")
	if last := path[len(path)-1]; strings.HasPrefix(last, "v") && len(path) > 1 || last == "intstr" {
		return path[len(path)-2] + "/" + last + "." + t.Name()
	}
	return path[len(path)-1] + "." + t.Name()
}

func describe(t reflect.Type) string {
	if t.Name() != "" && t.PkgPath() != "" {
		if leaf, found := leaves[nameOf(t)]; found {
			return leaf
		}
	}
	switch t.Kind() {
	case reflect.Pointer:
		return describe(t.Elem())
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Uint8 {
			return "bytes"
		}
		if reflect.PointerTo(t).Implements(marshaller) {
			return "message []" + describe(t.Elem())
		}
		return "[]" + describe(t.Elem())
	case reflect.Map:
		return "map " + describe(t.Elem())
	case reflect.Struct:
		add(t)
		return nameOf(t)
	case reflect.Interface:
		return "raw"
	}
	return t.Kind().String()
}

func add(t reflect.Type) {
	name := nameOf(t)
	if _, found := types[name]; found {
		return
	}
	types[name] = nil
	fields := []Field{}
	for index := range t.NumField() {
		field := t.Field(index)
		parts := strings.Split(field.Tag.Get("json"), ",")
		if parts[0] == "-" || !field.IsExported() {
			continue
		}
		found := Field{Name: parts[0], Number: field.Tag.Get("protobuf")}
		for _, option := range parts[1:] {
			found.OmitEmpty = found.OmitEmpty || option == "omitempty"
			found.OmitZero = found.OmitZero || option == "omitzero"
		}
		found.Type = describe(field.Type)
		found.IsPointer = field.Type.Kind() == reflect.Pointer
		found.PatchKey = field.Tag.Get("patchMergeKey")
		found.PatchStrategy = field.Tag.Get("patchStrategy")
		fields = append(fields, found)
	}
	types[name] = fields
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	known := runtime.NewScheme()
	must(scheme.AddToScheme(known))
	must(apiextensions.AddToScheme(known))
	must(apiregistration.AddToScheme(known))
	known.AddKnownTypes(metav1.SchemeGroupVersion, &metav1.PartialObjectMetadata{}, &metav1.PartialObjectMetadataList{})
	kinds := map[string]string{}
	for kind, t := range known.AllKnownTypes() {
		if kind.Version != runtime.APIVersionInternal {
			kinds[kind.GroupVersion().String()+" "+kind.Kind] = describe(t)
		}
	}
	output := json.NewEncoder(os.Stdout)
	output.SetIndent("", " ")
	must(output.Encode(map[string]any{"kinds": kinds, "types": types}))
}
