<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>helenus</groupId>
  <artifactId>astyanax</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>com.netflix.astyanax</groupId>
      <artifactId>astyanax-thrift</artifactId>
      <version>3.10.2</version>
    </dependency>
  </dependencies>
</project>
