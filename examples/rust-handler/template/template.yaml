AWSTemplateFormatVersion: "2010-09-09"
Transform: AWS::Serverless-2016-10-31
Description: "{{project_name}}: a function that reads a Kinesis stream, its lease table and its schedule"

Parameters:
  StreamName:
    Type: String
    Description: The stream to read, in this account and region.

Resources:
  # It holds the positions, so it outlives the stack.
  LeaseTable:
    Type: AWS::Serverless::SimpleTable
    DeletionPolicy: Retain
    UpdateReplacePolicy: Retain
    Properties:
      PrimaryKey: { Name: lease_key, Type: String }

  Function:
    Type: AWS::Serverless::Function
    Metadata:
      BuildMethod: rust-cargolambda
    Properties:
      FunctionName: "{{project_name}}"
      CodeUri: .
      Handler: bootstrap
      Runtime: provided.al2023
      Architectures: [arm64]
      MemorySize: 128
      Timeout: 900
      Environment:
        Variables:
          LEASEHOLD_STREAMS: !Ref StreamName
          LEASEHOLD_TABLE: !Ref LeaseTable
          # One run works, and its successor waits for its end. More than the 119 s that may lie between two ticks.
          LEASEHOLD_RELAY_MS: "130000"
          # Without it glibc keeps the memory of large pages that are done with.
          MALLOC_MMAP_THRESHOLD_: "1048576"
          MALLOC_TRIM_THRESHOLD_: "8388608"
      # A failed run needs no retry: the next tick is a minute away.
      EventInvokeConfig: { MaximumRetryAttempts: 0, MaximumEventAgeInSeconds: 60 }
      Events:
        Tick:
          Type: ScheduleV2
          Properties:
            ScheduleExpression: rate(1 minute)
            RetryPolicy: { MaximumRetryAttempts: 0, MaximumEventAgeInSeconds: 60 }
      Policies:
        - Version: "2012-10-17"
          Statement:
            - Effect: Allow
              Action:
                - kinesis:DescribeStreamSummary
                - kinesis:GetRecords
                - kinesis:GetShardIterator
                - kinesis:ListShards
              Resource: !Sub arn:${AWS::Partition}:kinesis:${AWS::Region}:${AWS::AccountId}:stream/${StreamName}
            - Effect: Allow
              Action:
                - dynamodb:BatchGetItem
                - dynamodb:GetItem
                - dynamodb:UpdateItem
              Resource: !GetAtt LeaseTable.Arn
