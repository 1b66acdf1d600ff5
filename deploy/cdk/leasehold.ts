import { join } from "node:path";

import { CfnResource, NestedStack, Token } from "aws-cdk-lib";
import { Asset } from "aws-cdk-lib/aws-s3-assets";
import { CfnFunction } from "aws-cdk-lib/aws-sam";
import { CfnInclude } from "aws-cdk-lib/cloudformation-include";
import { Construct } from "constructs";

import { LeaseholdOutput, LeaseholdParameters } from "./parameters";

export interface LeaseholdProps extends LeaseholdParameters {
  /** Path of leasehold's template.yaml. By default, the one in the package. */
  readonly templateFile?: string;
  /** Path of the function, built for arm64: a zip file, or a directory that holds `bootstrap`. By default, the package's. */
  readonly code?: string;
}

/**
 * leasehold's template as a nested stack.
 *
 * Nested, its parameters stay parameters: CloudFormation checks their constraints and rules, and their values may come
 * from other resources, which the template's conditions could not refer to in the same stack.
 */
export class Leasehold extends Construct {
  /** The template's resources by their logical ids, to change what no parameter covers. */
  readonly template: CfnInclude;
  private readonly nested: CfnResource;

  constructor(scope: Construct, id: string, { templateFile, code, ...settings }: LeaseholdProps) {
    super(scope, id);
    const stack = new NestedStack(this, "Stack");
    this.nested = stack.nestedStackResource!; // Only a top-level stack has none.
    this.template = new CfnInclude(stack, "Template", { templateFile: templateFile ?? join(__dirname, "../template.yaml") });

    for (const [key, value] of Object.entries(settings)) {
      if (value === undefined) continue;
      const name = key[0].toUpperCase() + key.slice(1);
      this.template.getParameter(name); // Throws if the template is of another release and lacks it.
      stack.setParameter(name, Token.isUnresolved(value) ? Token.asString(value) : String(value));
    }

    const asset = new Asset(stack, "Code", { path: code ?? join(__dirname, "../function.zip") });
    const reader = this.template.getResource("Function") as CfnFunction;
    reader.codeUri = { bucket: asset.s3BucketName, key: asset.s3ObjectKey };

    // The CDK's schema of SAM demands an OnSuccess destination, and SAM does not. This one exists only while it checks.
    const { destinationConfig } = reader.eventInvokeConfig as CfnFunction.EventInvokeConfigProperty;
    Object.assign(destinationConfig ?? {}, { onSuccess: { destination: "none" } });
    reader.addPropertyDeletionOverride("EventInvokeConfig.DestinationConfig.OnSuccess");
  }

  /** One of the template's outputs. */
  output(name: LeaseholdOutput): string {
    return this.nested.getAtt(`Outputs.${name}`).toString();
  }
}
