<!-- The libraries of fabric8, which `make kubernetes-clients` copies for Operator.java. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>dev.decube</groupId>
  <artifactId>fabric8-operator</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>io.fabric8</groupId>
      <artifactId>kubernetes-client</artifactId>
      <version>7.5.2</version>
    </dependency>
  </dependencies>
</project>
