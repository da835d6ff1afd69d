<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 https://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>

  <parent>
    <groupId>io.github.folkmoot</groupId>
    <artifactId>folkmoot-parent</artifactId>
    <version>0.1.3</version>
  </parent>
  <artifactId>folkmoot-spring</artifactId>
  <name>Folkmoot locks for Spring Integration</name>

  <properties>
    <module.name>io.github.folkmoot.spring</module.name>
  </properties>

  <dependencies>
    <dependency>
      <groupId>io.github.folkmoot</groupId>
      <artifactId>folkmoot-client</artifactId>
      <version>${project.version}</version>
    </dependency>
    <!--
      The application brings its own version, which can be 6.5 or 7. In 7, LockRegistry has a type parameter. A class
      that is compiled with it would break Spring's reflection under 6.5, so do not raise this version.
    -->
    <dependency>
      <groupId>org.springframework.integration</groupId>
      <artifactId>spring-integration-core</artifactId>
      <version>6.5.10</version>
      <scope>provided</scope>
    </dependency>
    <dependency>
      <groupId>io.github.folkmoot</groupId>
      <artifactId>folkmoot-testing</artifactId>
      <version>${project.version}</version>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-jdk14</artifactId>
      <version>${slf4j.version}</version>
      <scope>test</scope>
    </dependency>
  </dependencies>
</project>
