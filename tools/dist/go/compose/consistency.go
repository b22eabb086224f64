package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
)

// checkConsistency does compose-go's checks of a project that was loaded without them.
//
// Its search for cycles walks every path, which takes exponential time. So it gets the project without depends_on.
func checkConsistency(options *cli.ProjectOptions, project *types.Project) error {
	details, err := options.ReadConfigFiles(context.Background(), project.WorkingDir, options)
	if err != nil {
		return err
	}
	details.Environment = project.Environment
	withName := func(o *loader.Options) { o.SetProjectName(project.Name, true) }
	model, err := loader.LoadModelWithContext(context.Background(), *details, withName)
	if err != nil {
		return err
	}
	services, _ := model["services"].(map[string]any)
	for _, service := range services {
		if keys, ok := service.(map[string]any); ok {
			delete(keys, "depends_on")
		}
	}
	checks := &loader.Options{Profiles: project.Profiles, SkipResolveEnvironment: true, SkipResolveLabels: true}
	if _, err := loader.ModelToProject(model, checks, *details); err != nil {
		return err
	}
	checked := map[string]bool{}
	for _, name := range project.ServiceNames() {
		if err := checkDependencies(project, []string{name}, checked); err != nil {
			return err
		}
	}
	return nil
}

// checkDependencies checks the last service of a path, and all that it depends on, each of them once.
func checkDependencies(project *types.Project, path []string, checked map[string]bool) error {
	name := path[len(path)-1]
	if checked[name] {
		return nil
	}
	dependencies := project.Services[name].DependsOn
	for _, other := range slices.Sorted(maps.Keys(dependencies)) {
		if _, isActive := project.Services[other]; !isActive {
			if _, isDisabled := project.DisabledServices[other]; isDisabled && !dependencies[other].Required {
				continue
			}
			return fmt.Errorf("service %q depends on undefined service %q: invalid compose project", name, other)
		}
		if start := slices.Index(path, other); start >= 0 {
			return fmt.Errorf("dependency cycle detected: %s -> %s", strings.Join(path[start:], " -> "), other)
		}
		if err := checkDependencies(project, append(path, other), checked); err != nil {
			return err
		}
	}
	checked[name] = true
	return nil
}
