<!-- For networks without IP multicast: discovery contacts a static list of hosts.
     Interoperates with JGroups' tcp.xml. Protocols are listed from the bottom up. -->
<config xmlns="urn:org:jgroups">
    <include file="${transport-config:tcp-default.xml}"/>
    <TCPPING initial_hosts="${jgroups.tcpping.initial_hosts:localhost[7800]}"
             return_entire_cache="${jgroups.tcpping.return_entire_cache:false}"
             port_range="${jgroups.tcp.port_range:2}"/>
    <MERGE3 min_interval="10s" max_interval="30s"/>
    <FD_SOCK2/>
    <FD_ALL3 timeout="40s" interval="5s"/>
    <VERIFY_SUSPECT2 timeout="1.5s"/>
    <BARRIER/>
    <pbcast.NAKACK2 use_mcast_xmit="false"/>
    <UNICAST3/>
    <pbcast.STABLE desired_avg_gossip="50s" max_bytes="4M"/>
    <pbcast.GMS join_timeout="2s"/>
    <MFC max_credits="2M" min_threshold="0.4"/>
    <UFC max_credits="2M" min_threshold="0.4"/>
    <FRAG2 frag_size="60K"/>
    <RSVP/>
    <pbcast.STATE_TRANSFER/>
</config>
