name: java
description: Install Java 25 and Maven 3.10. The system's Maven is too old for the build, but can fetch its successor.

runs:
  using: composite
  steps:
    - uses: actions/setup-java@v4
      with:
        distribution: temurin
        java-version: 25
    - shell: bash
      env:
        VERSION: 3.10.3
      run: |
        hash mvn || { apt-get update && apt-get install --yes maven; }
        cd "$RUNNER_TEMP"
        mvn --batch-mode --quiet dependency:copy "-Dartifact=org.apache.maven:apache-maven:$VERSION:tar.gz:bin" -DoutputDirectory=.
        tar -xf "apache-maven-$VERSION-bin.tar.gz"
        echo "$PWD/apache-maven-$VERSION/bin" >>"$GITHUB_PATH"
