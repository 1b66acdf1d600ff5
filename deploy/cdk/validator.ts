// The CDK's template validator, which also reads nested stacks. It reads them with their parameters' defaults.

import { Validations } from "aws-cdk-lib";
import type { NestedStack } from "aws-cdk-lib";
import type { CfnInclude } from "aws-cdk-lib/cloudformation-include";
import type { Construct } from "constructs";

const EXCLUDED_BRANCH = "The template's conditions exclude this branch.";

const FALSE_WARNINGS: Record<string, string> = {
  W1001: EXCLUDED_BRANCH,
  W1030: EXCLUDED_BRANCH,
  W1031: EXCLUDED_BRANCH,
  W1035: EXCLUDED_BRANCH,
  W2509: "OtelHeadersSecret names a secret, and does not hold one.",
  W9052: "The template has more combinations of conditions than the validator explores.",
};

/** Acknowledges what the validator wrongly finds in leasehold's template. The user's own stacks are still checked. */
export function acknowledgeFalseFindings(stack: NestedStack, template: CfnInclude): void {
  for (const [rule, reason] of Object.entries(FALSE_WARNINGS)) acknowledge(stack, rule, reason);
  // This rule refuses a malformed value, so it stays on for the other resources, which users may change.
  // A user's own `templateFile` may lack the role.
  const role = template.node.tryFindChild("FunctionRole");
  if (role) acknowledge(role, "F3031", EXCLUDED_BRANCH);
}

function acknowledge(scope: Construct, rule: string, reason: string): void {
  // Older versions of the CDK lack the class or the method, and have no validator.
  Validations?.of(scope).acknowledge?.({ id: `CloudFormation-Validate::${rule}`, reason });
}
