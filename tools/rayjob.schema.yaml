# The fields of KubeRay's RayJob that cluster/kubernetes/rayjob.yaml uses, after its API reference. All others are rejected,
# because the operator silently ignores misspelt ones. check_kubernetes.py checks the pod templates.
$schema: https://json-schema.org/draft/2020-12/schema
$defs:
  metadata:
    type: object
    additionalProperties: false
    required: [name, namespace]
    properties:
      name: {type: string, pattern: "^[a-z]([-a-z0-9]*[a-z0-9])?$", maxLength: 47} # the operator derives longer names from it
      namespace: {type: string}
  count: {type: integer, minimum: 0, maximum: 2147483647}
  start: # options of `ray start`, all of which are strings
    type: object
    additionalProperties: {type: string}
    propertyNames: {enum: [num-cpus, num-gpus, dashboard-host, object-store-memory]}
  template:
    type: object
    additionalProperties: false
    required: [metadata, spec]
    properties: {metadata: {type: object}, spec: {type: object}}
  cluster:
    type: object
    additionalProperties: false
    required: [rayVersion, authOptions, headGroupSpec, workerGroupSpecs]
    properties:
      rayVersion: {type: string} # KubeRay refuses authOptions without it
      authOptions: {const: {mode: token}}
      headGroupSpec:
        type: object
        additionalProperties: false
        required: [rayStartParams, template]
        properties:
          rayStartParams: {$ref: "#/$defs/start"}
          template: {$ref: "#/$defs/template"}
      workerGroupSpecs:
        type: array
        minItems: 1
        items:
          type: object
          additionalProperties: false
          required: [groupName, replicas, minReplicas, maxReplicas, rayStartParams, template]
          properties:
            groupName: {type: string}
            replicas: {$ref: "#/$defs/count"}
            minReplicas: {$ref: "#/$defs/count"}
            maxReplicas: {$ref: "#/$defs/count"}
            rayStartParams: {$ref: "#/$defs/start"}
            template: {$ref: "#/$defs/template"}
  job:
    type: object
    additionalProperties: false
    required: [entrypoint, rayClusterSpec]
    properties:
      entrypoint: {type: string, minLength: 1}
      backoffLimit: {$ref: "#/$defs/count"}
      shutdownAfterJobFinishes: {type: boolean}
      ttlSecondsAfterFinished: {$ref: "#/$defs/count"}
      submitterPodTemplate: {$ref: "#/$defs/template"}
      rayClusterSpec: {$ref: "#/$defs/cluster"}
type: object
additionalProperties: false
required: [apiVersion, kind, metadata, spec]
properties:
  apiVersion: {const: ray.io/v1}
  kind: {const: RayJob}
  metadata: {$ref: "#/$defs/metadata"}
  spec: {$ref: "#/$defs/job"}
