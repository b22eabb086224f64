# A workflow: build once, approve, deploy to five machines two at a time, and roll back if one fails.
# `decube manual workflows` runs it. The application is a text file, so that it needs only a shell.
name: release
description: Builds a version, and deploys it to the web machines after an approval
env_vars:
  args:
    - {name: version, required: true, pattern: '[0-9]+(\.[0-9]+)*', description: 'Such as 1.2'}
    - {name: sites, required: true, pattern: '/.*', description: Has a directory for each machine}
# A step starts again if its executor is lost, so each command below can be repeated.
on_lost: retry
steps:
  - name: build
    requires: {role: build}
    outputs: [CHECKSUM]
    results: [app.tar]
    command:
      - sh
      - -ec
      - |
        echo "shop $version" > index.txt
        tar -cf "$DECUBE_RESULTS/app.tar" index.txt
        echo "CHECKSUM=$(sha256sum < index.txt | cut -c -64)" >> "$DECUBE_OUTPUTS"
        echo "built $version"

  - name: approve
    needs: [build]
    approval: {groups: [release-managers], timeout_seconds: 3600, message: 'Deploy ${version} to production?'}

  - name: deploy
    needs: [approve]
    requires: {role: web}
    fan_out: {machines_min: 5, parallel_max: 2, failures_max: 0}
    inputs:
      - {step: build, file: app.tar, name: ARCHIVE}
      - {step: build, value: CHECKSUM}
    command:
      - sh
      - -ec
      - |
        mkdir -p "$sites/$EXECUTOR_NAME/$version"
        cd "$sites/$EXECUTOR_NAME"
        tar -xf "$ARCHIVE" -C "$version"
        echo "$CHECKSUM  $version/index.txt" | sha256sum --check --quiet
        if [ -L current ] && [ "$(readlink current)" != "$version" ]; then
          ln -sfn "$(readlink current)" previous
        fi
        ln -sfn "$version" current
        # This stands for a health check.
        if [ -e broken ]; then echo "$version is not healthy" >&2; exit 1; fi
        echo "serving $(cat current/index.txt)"

  - name: rollback
    needs: [deploy]
    when: failure
    fan_out: {machines_of: deploy}
    command:
      - sh
      - -ec
      - |
        cd "$sites/$EXECUTOR_NAME"
        if [ "$(readlink current)" = "$version" ] && [ -L previous ]; then
          ln -sfn "$(readlink previous)" current
        fi
        echo "serving $(cat current/index.txt)"
